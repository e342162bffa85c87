/**
 * Aligns any number of siblings, and merges the parts that an operator takes from them.
 *
 * JSON is aligned by its structure, text by lines, and binary data by offset. A difference in JSON
 * is always a whole member, so every selection gives valid JSON.
 */
import { type Bytes, hexLines } from './bytes.ts'
import { draftOf, type Format, textOf } from './formats.ts'
import { closingOf, compactJson, type JsonNode, parseJson, prettyJson } from './json.ts'

/** Corresponding parts of all siblings. A cell is undefined if its sibling lacks the part. */
export type DifferenceRow = { readonly cells: readonly (string | undefined)[]; readonly isSame: boolean }

/** The siblings whose cells go into the merged value, for each row. */
export type Selection = readonly (readonly number[])[]

export const hexRowBytes = 8

/** Largest table of the quadratic search. Beyond it, only equal starts and ends count as common. */
const tableCellsMax = 1_000_000

/** Returns the index pairs of a longest common subsequence. */
function matches(a: readonly string[], b: readonly string[]): [number, number][] {
  const shorter = Math.min(a.length, b.length)
  let start = 0
  while (start < shorter && a[start] === b[start]) start++
  let end = 0
  while (start + end < shorter && a.at(-1 - end) === b.at(-1 - end)) end++
  const pairs = Array.from({ length: start }, (_, index): [number, number] => [index, index])
  const [height, width] = [a.length - start - end, b.length - start - end]
  if (height * width <= tableCellsMax) {
    const table = new Uint16Array((height + 1) * (width + 1))
    const lengthAt = (i: number, j: number): number => table[i * (width + 1) + j]!
    for (let i = height - 1; i >= 0; i--) {
      for (let j = width - 1; j >= 0; j--) {
        table[i * (width + 1) + j] =
          a[start + i] === b[start + j] ? lengthAt(i + 1, j + 1) + 1 : Math.max(lengthAt(i + 1, j), lengthAt(i, j + 1))
      }
    }
    for (let i = 0, j = 0; i < height && j < width; ) {
      if (a[start + i] === b[start + j]) pairs.push([start + i++, start + j++])
      else if (lengthAt(i + 1, j) >= lengthAt(i, j + 1)) i++
      else j++
    }
  }
  for (let left = end; left > 0; left--) pairs.push([a.length - left, b.length - left])
  return pairs
}

/** An item, and its index in each list that has it. */
type Slot = { readonly item: string; readonly indexes: (number | undefined)[] }

/** Returns a sequence that contains every list in its order, with equal items in one slot. */
function align(lists: readonly (readonly string[])[]): Slot[] {
  let slots: Slot[] = []
  for (const [column, list] of lists.entries()) {
    const merged: Slot[] = []
    const items = slots.map(({ item }) => item)
    let [i, j] = [0, 0]
    for (const [slotEnd, listEnd] of [...matches(items, list), [slots.length, list.length] as const]) {
      while (i < slotEnd) merged.push(slots[i++]!)
      for (; j < listEnd; j++)
        merged.push({ item: list[j]!, indexes: lists.map((_, at) => (at === column ? j : undefined)) })
      if (i === slots.length) break
      slots[i]!.indexes[column] = j++
      merged.push(slots[i++]!)
    }
    slots = merged
  }
  return slots
}

const isInAll = ({ indexes }: Slot): boolean => !indexes.includes(undefined)

function rowOf(cells: DifferenceRow['cells']): DifferenceRow {
  return { cells, isSame: cells.every((cell) => cell === cells[0]) }
}

/** Returns a row for each common line, and one for each run of other lines. */
function textRows(texts: readonly string[]): DifferenceRow[] {
  const lists = texts.map((text) => text.split('\n'))
  const rows: DifferenceRow[] = []
  let next = lists.map(() => 0)
  const addRun = (ends: readonly number[]): void => {
    const cells = lists.map((lines, at) =>
      ends[at] === next[at] ? undefined : lines.slice(next[at], ends[at]).join('\n'),
    )
    if (cells.some((cell) => cell !== undefined)) rows.push(rowOf(cells))
    next = ends.map((end) => end + 1)
  }
  for (const { item, indexes } of align(lists).filter(isInAll)) {
    addRun(indexes as number[])
    rows.push(rowOf(lists.map(() => item)))
  }
  addRun(lists.map((lines) => lines.length))
  return rows
}

const isUnique = (items: readonly string[]): boolean => new Set(items).size === items.length

/** Returns the corresponding children of objects or of arrays. Undefined if a name is repeated. */
function alignChildren(nodes: readonly JsonNode[]): (JsonNode | undefined)[][] | undefined {
  const lists = nodes.map(({ children }) => children!)
  if (nodes[0]!.token === '{') {
    const byName = lists.map((list) => new Map(list.map((child) => [JSON.parse(child.label.slice(0, -2)), child])))
    if (byName.some((members, at) => members.size !== lists[at]!.length)) return undefined
    const names = new Set(byName.flatMap((members) => [...members.keys()]))
    return [...names].map((name) => byName.map((members) => members.get(name)))
  }
  // Records usually begin with their id. Then a changed record is one item, and not two.
  const idOf = (item: JsonNode): string => compactJson((item.token === '{' && item.children![0]) || item)
  const ids = lists.map((list) => list.map(idOf))
  const slots = align(ids.every(isUnique) ? ids : lists.map((list) => list.map(compactJson)))
  return slots.map(({ indexes }) => indexes.map((index, at) => (index === undefined ? undefined : lists[at]![index])))
}

/** Returns rows without the commas between members, which depend on what is taken. */
function jsonRows(nodes: readonly (JsonNode | undefined)[], indent: string): DifferenceRow[] {
  const first = nodes[0]
  const isSameKind = nodes.every(
    (node): node is JsonNode => node?.children !== undefined && node.token === first?.token,
  )
  const children = isSameKind ? alignChildren(nodes) : undefined
  if (first === undefined || children === undefined || children.length === 0)
    return [rowOf(nodes.map((node) => node && prettyJson(node, indent)))]
  return [
    rowOf(nodes.map(() => `${indent}${first.label}${first.token}`)),
    ...children.flatMap((members) => jsonRows(members, `${indent}  `)),
    rowOf(nodes.map(() => `${indent}${closingOf(first)}`)),
  ]
}

/** Aligns siblings. The format must be one of `editFormatsOf`. */
export function compare(values: readonly Bytes[], format: Format): DifferenceRow[] {
  if (format === 'text') return textRows(values.map((bytes) => draftOf(bytes, 'text')))
  if (format === 'json') {
    const roots = values.map((bytes) => parseJson(textOf(bytes)!))
    return jsonRows(roots, '')
  }
  const lists = values.map((bytes) => hexLines(bytes, hexRowBytes))
  const length = Math.max(...lists.map((lines) => lines.length))
  return Array.from({ length }, (_, row) => rowOf(lists.map((lines) => lines[row])))
}

/** Takes each part from the first sibling that has it. So a part that only one sibling has is kept. */
export function initialSelection(rows: readonly DifferenceRow[]): Selection {
  return rows.map(({ cells }) => [cells.findIndex((cell) => cell !== undefined)])
}

/** Whether the merged value has this cell's text, from this sibling or from an equal one. */
export function isTaken({ cells }: DifferenceRow, taken: readonly number[], column: number): boolean {
  return taken.some((each) => cells[each] === cells[column])
}

/** Takes a cell or leaves it out. Only text can take several cells of a row. */
export function toggle(
  row: DifferenceRow,
  taken: readonly number[],
  column: number,
  format: Format,
): readonly number[] {
  if (isTaken(row, taken, column)) return taken.filter((each) => row.cells[each] !== row.cells[column])
  return format === 'text' ? [...taken, column].sort((a, b) => a - b) : [column]
}

/** Returns the merged value as the text of an editor. */
export function merge(rows: readonly DifferenceRow[], selection: Selection, format: Format): string {
  const parts = rows.flatMap(({ cells }, at) => selection[at]!.map((column) => cells[column]!))
  if (format !== 'json') return parts.join('\n')
  const isLast = (at: number): boolean => /^\s*[}\]]/.test(parts[at + 1] ?? ']')
  return parts.map((part, at) => ('{['.includes(part.at(-1)!) || isLast(at) ? part : `${part},`)).join('\n')
}

export type Mark = { readonly text: string; readonly differs: boolean }

/** Splits each cell of a row into the words that all cells share, and the others. */
export function marksOf({ cells }: DifferenceRow, format: Format): (Mark[] | undefined)[] {
  const lists = cells.map((cell) => cell?.match(/[\p{L}\p{N}_]+|\s+|./gsu) ?? [])
  const present = lists.filter((_, at) => cells[at] !== undefined)
  const common = format === 'hex' ? [] : align(present).filter(isInAll)
  return lists.map((words, column) => {
    if (cells[column] === undefined) return undefined
    const position = present.indexOf(words)
    const shared = new Set(common.map(({ indexes }) => indexes[position]))
    const marks: Mark[] = []
    for (const [at, text] of words.entries()) {
      const differs = format === 'hex' ? present.some((other) => other[at] !== text) : !shared.has(at)
      if (marks.at(-1)?.differs === differs) marks.push({ text: marks.pop()!.text + text, differs })
      else marks.push({ text, differs })
    }
    return marks
  })
}

/** Returns the offset of the first byte in which the values differ, or undefined if they are equal. */
export function firstDifference([first, ...others]: readonly Bytes[]): number | undefined {
  for (let offset = 0; offset <= first!.length; offset++)
    for (const other of others) if (other[offset] !== first![offset]) return offset
  return undefined
}
