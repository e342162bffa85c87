/** The files and directories of a simulated disk: their cached and durable states, and power cuts. */
import type { SeededRandom } from '../../src/base/seeded-random.ts'

export const sectorBytes = 512

/**
 * The content of a sector after a write. If the write ended in this sector, its last bytes are at
 * `tornFrom` to `tornTo`.
 */
type SectorVersion = {
  readonly sequence: number
  readonly bytes: Uint8Array
  readonly tornFrom: number
  readonly tornTo: number
}

/** Maximum number of versions per sector. Versions in the middle are dropped first. */
const versionsKept = 4

export class FileNode {
  readonly kind = 'file'
  live = new Uint8Array(0)
  liveBytes = 0
  /** Offsets in sectors that cannot be read. */
  readonly unreadable: number[] = []
  durable = new Uint8Array(0)
  durableBytes = 0
  /** Versions since the last sync, by sector. */
  readonly pending = new Map<number, SectorVersion[]>()
  readonly pendingSizes: { readonly sequence: number; readonly bytes: number }[] = []
  /** Sectors lost by a failed sync: clean in the page cache, but not durable. */
  readonly lost = new Map<number, Uint8Array>()
  lostBytes = 0
}

export type Change = {
  readonly sequence: number
  readonly name: string
  /** The file or directory that the name refers to after the change, or undefined. */
  readonly node: Node | undefined
  /** For the removal half of a rename: the creation of the new name, which must be durable first. */
  readonly needs: { readonly directory: DirectoryNode; readonly change: Change } | undefined
}

export class DirectoryNode {
  readonly kind = 'directory'
  live = new Map<string, Node>()
  durable = new Map<string, Node>()
  /** The number of the last durable change of each name. */
  readonly durableSequence = new Map<string, number>()
  pending: Change[] = []
  /** Changes whose sync failed. No later sync makes them durable. */
  lost: Change[] = []
}

export type Node = FileNode | DirectoryNode

export function allocatedBytesOf(bytes: number): number {
  return Math.ceil(bytes / sectorBytes) * sectorBytes
}

/** Copies the bytes into an array with space for `wanted` bytes, rounded up to whole sectors. */
export function withCapacity(bytes: Uint8Array<ArrayBuffer>, wanted: number): Uint8Array<ArrayBuffer> {
  const capacity = allocatedBytesOf(wanted)
  if (bytes.length >= capacity) return bytes
  const larger = new Uint8Array(Math.max(capacity, bytes.length * 2))
  larger.set(bytes)
  return larger
}

function copySector(from: Uint8Array, fromAt: number, to: Uint8Array, toAt: number, count: number): void {
  to.fill(0, toAt, toAt + sectorBytes)
  to.set(from.subarray(fromAt, fromAt + count), toAt)
}

export function addVersion(node: FileNode, sector: number, version: SectorVersion): void {
  const versions = node.pending.get(sector)
  if (versions === undefined) {
    node.pending.set(sector, [version])
    return
  }
  if (versions.length === versionsKept) versions.splice(1, 1)
  versions.push(version)
}

function dropUpTo(items: { readonly sequence: number }[], upTo: number): void {
  let count = 0
  while (count < items.length && items[count]!.sequence <= upTo) count++
  items.splice(0, count)
}

/** Simulates a failed sync: the pages that it covered are considered clean, but are not durable. */
export function losePages(node: FileNode, upTo: number): void {
  for (const [sector, versions] of node.pending) {
    const version = versions.findLast(({ sequence }) => sequence <= upTo)
    if (version === undefined) continue
    node.lost.set(sector, version.bytes)
    dropUpTo(versions, upTo)
    if (versions.length === 0) node.pending.delete(sector)
  }
  const size = node.pendingSizes.findLast(({ sequence }) => sequence <= upTo)
  if (size !== undefined) node.lostBytes = Math.max(node.lostBytes, size.bytes)
  dropUpTo(node.pendingSizes, upTo)
}

/** Decides what a power cut leaves of a file. */
function settleFile(node: FileNode, random: SeededRandom): void {
  const sizes = [node.durableBytes, ...node.pendingSizes.map(({ bytes }) => bytes)]
  if (node.lostBytes > node.durableBytes) sizes.push(node.lostBytes)
  const size = random.pick(sizes)
  const content = new Uint8Array(allocatedBytesOf(size))
  content.set(node.durable.subarray(0, Math.min(node.durableBytes, content.length)))
  const touched = new Set([...node.lost.keys(), ...node.pending.keys()])
  for (const sector of [...touched].sort((a, b) => a - b)) {
    const start = sector * sectorBytes
    const chosen = drawSector(node, sector, content.slice(start, start + sectorBytes), random)
    if (start < size) content.set(chosen, start)
  }
  content.fill(0, size)
  node.live = content
  node.liveBytes = size
  node.durable = content.slice()
  node.durableBytes = size
  node.pending.clear()
  node.pendingSizes.length = 0
  node.lost.clear()
  node.lostBytes = 0
}

function drawSector(node: FileNode, sector: number, durable: Uint8Array, random: SeededRandom): Uint8Array {
  const base = new Uint8Array(sectorBytes)
  base.set(durable)
  const lost = node.lost.get(sector)
  const contents = lost === undefined ? [base] : [base, lost]
  const versions = node.pending.get(sector) ?? []
  const first = contents.length
  for (const version of versions) contents.push(version.bytes)
  const chosen = random.below(contents.length)
  const version = versions[chosen - first]
  if (version === undefined || version.tornTo === 0 || random.chance(1, 2)) return contents[chosen]!
  // The sector is torn inside the bytes of this write: new content before the cut, old content
  // behind it.
  const cut = random.between(version.tornFrom, version.tornTo)
  const torn = contents[chosen - 1]!.slice()
  torn.set(version.bytes.subarray(0, cut))
  return torn
}

function inOrder(changes: readonly Change[]): Change[] {
  return [...changes].sort((a, b) => a.sequence - b.sequence)
}

export function makeChangeDurable(directory: DirectoryNode, change: Change): void {
  if (change.needs !== undefined) makeChangeDurable(change.needs.directory, change.needs.change)
  setDurable(directory, change.name, change.node, change.sequence)
}

/** Makes a name durable, unless a later change of it is durable already. */
export function setDurable(directory: DirectoryNode, name: string, node: Node | undefined, sequence: number): void {
  if ((directory.durableSequence.get(name) ?? 0) >= sequence) return
  directory.durableSequence.set(name, sequence)
  if (node === undefined) directory.durable.delete(name)
  else directory.durable.set(name, node)
}

/** Returns children sorted by name, so that random choices do not depend on insertion order. */
function sortedNodes(directory: DirectoryNode): Node[] {
  return [...directory.live].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, node]) => node)
}

/** Copies a directory tree. A file with two names is copied once. */
export function cloneDirectory(directory: DirectoryNode, copies: Map<object, object>): DirectoryNode {
  const known = copies.get(directory)
  if (known !== undefined) return known as DirectoryNode
  const copy = new DirectoryNode()
  copies.set(directory, copy)
  const cloneNode = (node: Node): Node =>
    node.kind === 'file' ? cloneFile(node, copies) : cloneDirectory(node, copies)
  for (const [name, node] of directory.live) copy.live.set(name, cloneNode(node))
  for (const [name, node] of directory.durable) copy.durable.set(name, cloneNode(node))
  for (const [name, sequence] of directory.durableSequence) copy.durableSequence.set(name, sequence)
  const cloneChange = (change: Change): Change => {
    const present = copies.get(change)
    if (present !== undefined) return present as Change
    const { needs } = change
    const cloned: Change = {
      ...change,
      node: change.node === undefined ? undefined : cloneNode(change.node),
      needs:
        needs === undefined
          ? undefined
          : { directory: cloneDirectory(needs.directory, copies), change: cloneChange(needs.change) },
    }
    copies.set(change, cloned)
    return cloned
  }
  copy.pending = directory.pending.map(cloneChange)
  copy.lost = directory.lost.map(cloneChange)
  return copy
}

function cloneFile(file: FileNode, copies: Map<object, object>): FileNode {
  const known = copies.get(file)
  if (known !== undefined) return known as FileNode
  const copy = new FileNode()
  copies.set(file, copy)
  copy.live = file.live.slice()
  copy.liveBytes = file.liveBytes
  copy.durable = file.durable.slice()
  copy.durableBytes = file.durableBytes
  for (const [sector, versions] of file.pending) {
    copy.pending.set(
      sector,
      versions.map((version) => ({ ...version, bytes: version.bytes.slice() })),
    )
  }
  copy.pendingSizes.push(...file.pendingSizes)
  for (const [sector, bytes] of file.lost) copy.lost.set(sector, bytes.slice())
  copy.lostBytes = file.lostBytes
  return copy
}

/** Cuts the power of a tree. `random` decides which unsynced changes and data survive. */
export function settleTree(root: DirectoryNode, random: SeededRandom): void {
  const seen = new Set<Node>()
  const settle = (directory: DirectoryNode): void => {
    for (const change of inOrder([...directory.lost, ...directory.pending])) {
      // A removal that belongs to a rename depends on the fate of the new name. `survives`
      // remembers it.
      if (survives(change, random)) makeChangeDurable(directory, change)
    }
    directory.pending = []
    directory.lost = []
    directory.live = new Map(directory.durable)
    for (const node of sortedNodes(directory)) {
      if (seen.has(node)) continue
      seen.add(node)
      if (node.kind === 'directory') settle(node)
      else settleFile(node, random)
    }
  }
  const draws = new Map<Change, boolean>()
  const survives = (change: Change, drawn: SeededRandom): boolean => {
    let fate = draws.get(change)
    if (fate === undefined) {
      fate = drawn.chance(1, 2) && (change.needs === undefined || survives(change.needs.change, drawn))
      draws.set(change, fate)
    }
    return fate
  }
  settle(root)
}

/** Makes the writes to a file up to the change `upTo` durable. */
export function makeFileDurable(node: FileNode, upTo: number): void {
  const size = node.pendingSizes.findLast(({ sequence }) => sequence <= upTo)
  if (size !== undefined) node.durableBytes = Math.max(node.durableBytes, size.bytes)
  dropUpTo(node.pendingSizes, upTo)
  node.durable = withCapacity(node.durable, node.durableBytes)
  for (const [sector, versions] of node.pending) {
    const version = versions.findLast(({ sequence }) => sequence <= upTo)
    if (version === undefined) continue
    // After a failed sync, the durable size may end before this sector. Extend it, since no
    // sector may lie behind the end.
    node.durableBytes = Math.max(node.durableBytes, Math.min(node.liveBytes, (sector + 1) * sectorBytes))
    node.durable = withCapacity(node.durable, node.durableBytes)
    node.durable.set(version.bytes, sector * sectorBytes)
    node.lost.delete(sector)
    dropUpTo(versions, upTo)
    if (versions.length === 0) node.pending.delete(sector)
  }
}

export function eachFile(root: DirectoryNode, visit: (node: FileNode) => void): void {
  const walk = (directory: DirectoryNode): void => {
    for (const node of sortedNodes(directory)) {
      if (node.kind === 'file') visit(node)
      else walk(node)
    }
  }
  walk(root)
}

/** Replaces the pages of failed syncs with their durable content. */
export function dropLostPages(node: FileNode): void {
  for (const sector of [...node.lost.keys()]) {
    if (node.pending.has(sector)) continue
    const start = sector * sectorBytes
    copySector(
      node.durable,
      start,
      node.live,
      start,
      Math.max(0, Math.min(node.durableBytes, start + sectorBytes) - start),
    )
    node.lost.delete(sector)
  }
}
