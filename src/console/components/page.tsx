import type { ComponentChildren } from 'preact'

type Props = {
  title?: ComponentChildren
  description?: ComponentChildren
  actions?: ComponentChildren
  children?: ComponentChildren
}

export function Page({ title, description, actions, children }: Props) {
  return (
    <div class="page">
      <header class="page-header">
        <div>
          <h1>{title}</h1>
          {description && <p class="muted">{description}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </div>
  )
}

/** A section of a page. `isFlush` removes the padding, for a table or a list. */
export function Card({ title, description, actions, isFlush, children }: Props & { isFlush?: boolean }) {
  return (
    <section class="card">
      {title && (
        <header class="card-header">
          <div>
            <h2>{title}</h2>
            {description && <p class="muted">{description}</p>}
          </div>
          {actions && <div class="row">{actions}</div>}
        </header>
      )}
      <div class={isFlush ? 'card-body flush' : 'card-body'}>{children}</div>
    </section>
  )
}
