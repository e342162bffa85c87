import type { ComponentChildren, RefObject } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'

export type Column<Row> = {
  /** Empty for a column of buttons. */
  readonly title: string
  /** Aligns figures and buttons to the right. */
  readonly isRight?: boolean
  cell(row: Row): ComponentChildren
}

type Props<Row> = {
  label: string
  columns: readonly Column<Row>[]
  rows: readonly Row[]
  keyOf(row: Row): string
  /** Shown in place of a table without rows. */
  empty?: ComponentChildren
}

/** Gives an element the class `stacked` while it is too narrow for its content. */
function useStacking(): RefObject<HTMLDivElement | null> {
  const element = useRef<HTMLDivElement>(null)
  // Trying the columns at every render would shorten the page for a moment, and so scroll it.
  const neededWidth = useRef(0)
  useLayoutEffect(() => {
    const fit = (): void => {
      const box = element.current
      if (box === null || box.clientWidth < neededWidth.current) return
      box.classList.remove('stacked')
      neededWidth.current = box.scrollWidth > box.clientWidth ? box.scrollWidth : 0
      box.classList.toggle('stacked', neededWidth.current > 0)
    }
    fit()
    addEventListener('resize', fit)
    return () => removeEventListener('resize', fit)
  })
  return element
}

/** If the columns do not fit, each row becomes a block with the first cell as its heading. */
export function Table<Row>({ label, columns, rows, keyOf, empty }: Props<Row>) {
  const element = useStacking()
  if (rows.length === 0 && empty) return <>{empty}</>
  return (
    <div ref={element} class="table">
      <table aria-label={label}>
        <thead>
          <tr>
            {columns.map(({ title, isRight }) => (
              <th key={title} scope="col" class={isRight ? 'right' : undefined}>
                {title || <span class="visually-hidden">Actions</span>}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={keyOf(row)}>
              {columns.map(({ title, isRight, cell }) => (
                <td key={title} data-title={title} class={isRight ? 'right' : undefined}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
