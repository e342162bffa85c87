import type { ComponentChildren } from 'preact'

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

/** On a phone, each row becomes a block with the first cell as its heading. */
export function Table<Row>({ label, columns, rows, keyOf, empty }: Props<Row>) {
  if (rows.length === 0 && empty) return <>{empty}</>
  return (
    <div class="table">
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
