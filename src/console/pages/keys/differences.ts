/**
 * Aligns any number of siblings, and merges the parts that an operator takes from them.
 *
 * JSON is aligned by its structure, text by lines, and binary data by offset. A difference in JSON
 * is always a whole member, so every selection gives valid JSON.
 */
import { type Bytes, hexLines } from './bytes.ts'
import { draftOf, type Format, textOf } from './formats.ts'
import { closingOf, type JsonNode, nameOf, parseJson, prettyJson } from './json.ts'

/** Corresponding parts of all siblings. A cell is undefined if its sibling lacks the part. */
export type DifferenceRow = {
  readonly cells: readonly (string | undefined)[]
  readonly isSame: boolean
  /** An earlier row has the same item. */
  readonly isRepeat?: boolean
  /** The sibling whose cell is proposed, if it is not the first that has one. */
  readonly proposed?: number | undefined
  /** The row opens an object or an array. So many rows follow that are left out if it is. */
  readonly innerRows?: number
}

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

/** Prints a node so that the order of members does not count. */
function canonical(node: JsonNode): string {
  const parts = node.children?.map(canonical)
  return `${node.label}${node.token}${(node.token === '{' ? parts!.sort() : parts) ?? ''};`
}

/** Returns the member that names a record. A record that is not saved yet may have an empty one. */
function idOf({ token, children }: JsonNode): JsonNode | undefined {
  const isId = (member: JsonNode) => /^(_?id|uuid)$/i.test(nameOf(member)) && !['null', '""'].includes(member.token)
  return token === '{' ? children!.find(isId) : undefined
}

/** Returns the ids that several records of one list have, such as the sizes of a product. */
function sharedIdsOf(list: readonly JsonNode[]): string[] {
  const ids = list.flatMap((item) => idOf(item) ?? [])
  return [...Map.groupBy(ids, canonical)].flatMap(([id, { length }]) => (length > 1 ? id : []))
}

/**
 * Returns what makes an item of an array the same in all siblings: the id of a record, or else all
 * of it but its quantity. Any other guess could take two items for one, and lose one of them.
 */
function identityOf(item: JsonNode, sharedIds: ReadonlySet<string>): string {
  if (item.token !== '{') return canonical(item)
  const id = idOf(item)
  const rest = item.children!.filter((member) => !/^(count|qty|quantity)$/i.test(nameOf(member)))
  if (id === undefined || sharedIds.has(canonical(id)))
    return canonical(rest.length === 0 ? item : { ...item, children: rest })
  // Two clients may give the next number to different lines of a cart.
  const product = rest.filter((member) => /^(sku|product(_?id)?)$/i.test(nameOf(member)))
  return canonical({ ...item, children: [id, ...product] })
}

/** A child in each sibling. `isRepeat`: another sibling has it at an earlier place. */
type Child = { readonly nodes: (JsonNode | undefined)[]; readonly isRepeat?: boolean }

/** Returns undefined if a name is repeated. */
function alignMembers(lists: readonly (readonly JsonNode[])[]): Child[] | undefined {
  const byName = lists.map((list) => new Map(list.map((child) => [nameOf(child), child])))
  if (byName.some((members, at) => members.size !== lists[at]!.length)) return undefined
  const names = new Set(byName.flatMap((members) => [...members.keys()]))
  return [...names].map((name) => ({ nodes: byName.map((members) => members.get(name)) }))
}

function alignItems(lists: readonly (readonly JsonNode[])[]): Child[] {
  const sharedIds = new Set(lists.flatMap(sharedIdsOf))
  // A list may have an item twice on purpose, so equal items are numbered.
  const identities = lists.map((list) => {
    const counts = new Map<string, number>()
    return list.map((item) => {
      const identity = identityOf(item, sharedIds)
      counts.set(identity, (counts.get(identity) ?? 0) + 1)
      return `${counts.get(identity)} ${identity}`
    })
  })
  const slots = align(identities)
  const byItem = Map.groupBy(slots, ({ item }) => item)
  const nodesAt = (places: readonly Slot[]): Child['nodes'] =>
    lists.map((list, at) => places.map(({ indexes }) => list[indexes[at] ?? -1]).find(Boolean))
  return slots.flatMap((slot): Child[] => {
    const places = byItem.get(slot.item)!
    const nodes = nodesAt(places)
    const isRepeat = slot !== places[0]
    // An item that has only moved is offered at each place. One that has also changed is compared at the first.
    if (places.length === 1 || new Set(nodes.flatMap((node) => (node ? canonical(node) : []))).size === 1)
      return [{ nodes: nodesAt([slot]), isRepeat }]
    return isRepeat ? [] : [{ nodes }]
  })
}

/** Returns rows without the commas between members, which depend on what is taken. */
function jsonRows({ nodes, isRepeat = false }: Child, indent: string): DifferenceRow[] {
  // Many programs write an empty list as null.
  const filled = nodes.filter((node) => node !== undefined).filter(({ token }) => token !== 'null')
  const first = filled[0] ?? nodes.find(Boolean)!
  const proposed = nodes.indexOf(first)
  const isSameKind = filled.every(({ children, token }) => children !== undefined && token === first.token)
  const lists = nodes.map((node) => node?.children ?? [])
  const alignChildren = first.token === '{' ? alignMembers : alignItems
  const children = isSameKind && filled.length > 1 && !isRepeat ? alignChildren(lists) : undefined
  if (children === undefined || children.length === 0)
    return [{ ...rowOf(nodes.map((node) => node && prettyJson(node, indent))), isRepeat, proposed }]
  const inner = [
    ...children.flatMap((child) => jsonRows(child, `${indent}  `)),
    rowOf(nodes.map(() => `${indent}${closingOf(first)}`)),
  ]
  const opening = rowOf(nodes.map((node) => node && `${indent}${first.label}${node.token}`))
  return [{ ...opening, proposed, innerRows: inner.length }, ...inner]
}

/** Aligns siblings. The format must be one of `editFormatsOf`. */
export function compare(values: readonly Bytes[], format: Format): DifferenceRow[] {
  if (format === 'text') return textRows(values.map((bytes) => draftOf(bytes, 'text')))
  if (format === 'json') {
    const roots = values.map((bytes) => parseJson(textOf(bytes)!))
    return jsonRows({ nodes: roots }, '')
  }
  const lists = values.map((bytes) => hexLines(bytes, hexRowBytes))
  const length = Math.max(...lists.map((lines) => lines.length))
  return Array.from({ length }, (_, row) => rowOf(lists.map((lines) => lines[row])))
}

/** Takes each part once, from the first sibling that has it. So a part that only one sibling has is kept. */
export function initialSelection(rows: readonly DifferenceRow[]): Selection {
  return rows.map(({ cells, isRepeat, proposed }) =>
    isRepeat ? [] : [proposed ?? cells.findIndex((cell) => cell !== undefined)],
  )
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

const opens = (part: string): boolean => part.endsWith('{') || part.endsWith('[')

/** Returns the merged value as the text of an editor. */
export function merge(rows: readonly DifferenceRow[], selection: Selection, format: Format): string {
  const parts: string[] = []
  for (let at = 0; at < rows.length; at++) {
    const [{ cells, innerRows = 0 }, taken] = [rows[at]!, selection[at]!]
    parts.push(...taken.map((column) => cells[column]!))
    if (taken.length === 0 || !opens(parts.at(-1)!)) at += innerRows
  }
  if (format !== 'json') return parts.join('\n')
  const isLast = (at: number): boolean => /^\s*[}\]]/.test(parts[at + 1] ?? ']')
  return parts.map((part, at) => (opens(part) || isLast(at) ? part : `${part},`)).join('\n')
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
