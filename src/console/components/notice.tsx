import type { ComponentChildren } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { sentence } from '../format.ts'
import type { Tone } from './badge.tsx'
import { Icon, type IconName } from './icon.tsx'

export const toneIcons: Readonly<Record<Tone, IconName>> = {
  neutral: 'info',
  ok: 'ok',
  busy: 'refresh',
  warning: 'warning',
  critical: 'critical',
}

type Props = { tone?: Tone; title?: string; children?: ComponentChildren }

/** A message in the flow of a page or a dialog. */
export function Notice({ tone = 'neutral', title, children }: Props) {
  return (
    <div class={`notice ${tone}`} role={tone === 'critical' ? 'alert' : undefined}>
      <Icon name={toneIcons[tone]} />
      <div>
        {title && <strong>{title}</strong>}
        {children}
      </div>
    </div>
  )
}

/** Shows an error, if there is one, and scrolls it into view. */
export function ErrorNotice({ error }: { error: Error | undefined }) {
  const element = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => void element.current?.scrollIntoView({ block: 'nearest' }), [error])
  if (error === undefined) return null
  return (
    <div ref={element} class="error">
      <Notice tone="critical">{sentence(error.message)}</Notice>
    </div>
  )
}
