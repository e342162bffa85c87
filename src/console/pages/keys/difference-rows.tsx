/** The rows of the table of siblings: what they share, and a check box for each part that differs. */
import { useMemo, useState } from 'preact/hooks'
import { plural } from '../../format.ts'
import { formatOffset } from './bytes.ts'
import { type DifferenceRow, hexRowBytes, isTaken, marksOf, type Selection } from './differences.ts'
import type { Format } from './formats.ts'
import { JsonText } from './value-view.tsx'

type Props = {
  rows: readonly DifferenceRow[]
  format: Format
  /** Undefined if the user cannot merge. */
  selection: Selection | undefined
  isLocked: boolean
  onToggle(row: number, column: number): void
}

/** Equal lines that stay visible on each side of a fold. */
const contextLines = 3
/** Maximum number of lines with syntax colours, which take several elements per line and column. */
const coloredLinesMax = 200

export function DifferenceRows({ rows, format, selection, isLocked, onToggle }: Props) {
  const marks = useMemo(() => rows.map((row) => (row.isSame ? undefined : marksOf(row, format))), [rows])
  const offsetOf = (at: number): string => (format === 'hex' ? `${formatOffset(at * hexRowBytes)}  ` : '')
  const result = []
  for (let at = 0; at < rows.length; ) {
    const start = at++
    const row = rows[start]!
    if (row.isSame) {
      while (rows[at]?.isSame) at++
      const text = rows.slice(start, at).map(({ cells }, index) => offsetOf(start + index) + cells[0])
      result.push(
        <SameRows key={start} format={format} lines={text.join('\n').split('\n')} columns={row.cells.length} />,
      )
      continue
    }
    const cells = marks[start]!.map((cell, column) => {
      if (cell === undefined) {
        return (
          <td class="absent">
            <span class="visually-hidden">Not in this sibling</span>
          </td>
        )
      }
      const content = (
        <pre>
          {offsetOf(start)}
          {cell.map(({ text, differs }) => (differs ? <mark>{text}</mark> : text))}
        </pre>
      )
      if (selection === undefined) return <td>{content}</td>
      const checked = isTaken(row, selection[start]!, column)
      return (
        <td class={checked && !isLocked ? 'taken' : undefined}>
          <label>
            <input type="checkbox" checked={checked} disabled={isLocked} onChange={() => onToggle(start, column)} />
            <span class="visually-hidden">Take from sibling {column + 1}:</span>
            {content}
          </label>
        </td>
      )
    })
    result.push(
      <tr key={start} class="differs">
        {cells}
      </tr>,
    )
  }
  return <>{result}</>
}

function SameRows({ lines, columns, format }: { lines: readonly string[]; columns: number; format: Format }) {
  const [isOpen, setOpen] = useState(false)
  const rowOf = (part: readonly string[]) => (
    <tr class="same">
      {Array.from({ length: columns }, () => (
        <td>
          <pre>
            {format === 'json' && part.length <= coloredLinesMax ? (
              <JsonText text={part.join('\n')} />
            ) : (
              `${part.join('\n')}\n`
            )}
          </pre>
        </td>
      ))}
    </tr>
  )
  const folded = lines.slice(contextLines, -contextLines)
  if (folded.length < contextLines) return rowOf(lines)
  return (
    <>
      {rowOf(lines.slice(0, contextLines))}
      <tr class="fold">
        <td colSpan={columns}>
          <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            {isOpen ? 'Hide' : 'Show'} {plural(folded.length, 'equal line')}
          </button>
        </td>
      </tr>
      {rowOf(lines.slice(isOpen ? contextLines : -contextLines))}
    </>
  )
}
