/**
 * Checks an LMDB data file before LMDB maps it. LMDB follows page numbers and offsets without
 * checking them. One that points outside the file or page ends the process with a signal. This
 * check walks all pages reachable from the newest root and refuses inconsistent ones. It takes
 * about a microsecond per page of small rows. It does not read rows, whose checksums the catalog
 * verifies.
 *
 * The file, in pages of `pageBytes`, little-endian (LMDB data format 2 with transaction ids in page
 * headers):
 *
 *     page header   8 number  8 transaction  2 pad  2 flags  2 lower  2 upper
 *                   (overflow pages: 4 count instead of lower and upper)
 *     meta page     24 header  4 magic 0xbeefc0de  4 version  8 address  8 map bytes  48 free tree
 *     (0 and 1)     48 main tree  8 last page  8 transaction
 *     tree          4 pad (of the free tree: pageBytes)  2 flags  2 depth  8 branch  8 leaf
 *                   8 overflow  8 entries  8 root
 *     branch, leaf  24 header  2 offset of each node, from the end of the header; ends at `lower`
 *     branch node   2+2 low page number  2 high page number  2 key bytes  key
 *     leaf node     2+2 value bytes  2 flags  2 key bytes  key  value
 *                   (flag 1: the value is in overflow pages, and their first number is here)
 */
import { existsSync, readFileSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { u64At } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'

/** Name of LMDB's data file. */
export const catalogFileName = 'data.mdb'

const pageHeaderBytes = 24
const nodeHeaderBytes = 8
const metaFlag = 0x08
const branchFlag = 0x01
const leafFlag = 0x02
const overflowFlag = 0x04
const inOverflowPages = 0x01
const magic = 0xbeefc0de
const version = 2
const depthMax = 32
/** Flag of a tree whose keys are integers in the machine's byte order. */
const integerKeys = 0x08
/**
 * Maximum bytes by which the last page may lie beyond the end of the file. LMDB does not write
 * trailing pages that were allocated and freed in the same transaction.
 */
const bytesBehindMax = 64 * 1024 * 1024
/**
 * LMDB's root number of an empty tree. Numbers above 2^53 lose digits when they are read. That is
 * harmless, because no other one is valid.
 */
const noPage = 2 ** 64

type Tree = {
  readonly hasOrderedBytes: boolean
  readonly depth: number
  readonly entries: number
  readonly root: number
}
type Meta = {
  readonly transaction: number
  readonly lastPage: number
  readonly pageBytes: number
  readonly trees: readonly Tree[]
}

/**
 * Checks the data file in `directory`.
 * @throws CATALOG_CORRUPT with the first inconsistency, or an error of node:fs if the file cannot
 * be read
 */
export function checkCatalogFile(directory: string): void {
  const path = join(directory, catalogFileName)
  if (!existsSync(path)) throw damaged(path, 'it is missing')
  checkCatalogBytes(readFileSync(path), path)
}

/** Gets the key and the stored bytes of a row. */
type RowVisitor = (key: Buffer, row: Buffer) => void

/** Checks the content of a data file, and passes each row to `visit`. @throws CATALOG_CORRUPT */
export function checkCatalogBytes(bytes: Buffer, path: string, visit?: RowVisitor): void {
  const first = readMeta(bytes, 0, path)
  const { pageBytes } = first
  const second = readMeta(bytes, pageBytes, path)
  if (second.pageBytes !== pageBytes) throw damaged(path, 'its two meta pages disagree on the page size')
  // LMDB writes the two meta pages in turn. A wrong transaction number could bring back an old
  // state.
  const isConsecutive = Math.abs(first.transaction - second.transaction) === 1 && first.transaction % 2 === 0
  const isTrue = [first, second].every((meta) => hasOwnRoots(bytes, meta))
  if (!isConsecutive || !isTrue) throw damaged(path, 'the transaction numbers of its meta pages are wrong')
  const newest = first.transaction >= second.transaction ? first : second
  const walk = new TreeWalk(bytes, pageBytes, path, visit)
  for (const tree of newest.trees) walk.check(tree)
  if (newest.lastPage < walk.highestPage || newest.lastPage * pageBytes > bytes.length + bytesBehindMax) {
    throw damaged(path, `its last page number, ${newest.lastPage}, is invalid`)
  }
}

/**
 * Returns the size of the pages, and the number of the last one in use. No commit may be running.
 * LMDB's `getStats` knows both, but aborts the process if its thread is ended during the call.
 * @throws CATALOG_CORRUPT, or an error of node:fs
 */
export function readUsedPages(descriptor: number, path: string): Pick<Meta, 'pageBytes' | 'lastPage'> {
  const bytes = Buffer.alloc(512)
  const metaAt = (position: number): Meta =>
    readMeta(bytes.subarray(0, readSync(descriptor, bytes, 0, bytes.length, position)), 0, path)
  const first = metaAt(0)
  const second = metaAt(first.pageBytes)
  return first.transaction >= second.transaction ? first : second
}

function damaged(path: string, why: string): SunwiseError {
  return new SunwiseError('CATALOG_CORRUPT', `Cannot use the catalog "${path}": ${why}; restore a backup`)
}

function readMeta(bytes: Buffer, at: number, path: string): Meta {
  if (bytes.length < at + 512) throw damaged(path, `it ends at byte ${bytes.length}, before its meta pages do`)
  if (bytes.readUInt16LE(at + 18) !== metaFlag || bytes.readUInt32LE(at + 24) !== magic) {
    throw damaged(path, `there is no meta page at byte ${at}`)
  }
  const found = bytes.readUInt32LE(at + 28)
  if (found !== version) throw damaged(path, `its LMDB format is ${found}, and this program reads ${version}`)
  const pageBytes = bytes.readUInt32LE(at + 48)
  if (pageBytes < 512 || pageBytes > 65_536 || (pageBytes & (pageBytes - 1)) !== 0) {
    throw damaged(path, `its page size is ${pageBytes}`)
  }
  // The free tree has integer keys, the main tree plain ones.
  for (const [start, flags] of [
    [at + 48, integerKeys],
    [at + 96, 0],
  ] as const) {
    const found = bytes.readUInt16LE(start + 4)
    if (found !== flags) throw damaged(path, `a tree has flags ${found} instead of ${flags}`)
  }
  const tree = (start: number): Tree => ({
    hasOrderedBytes: (bytes.readUInt16LE(start + 4) & integerKeys) === 0,
    depth: bytes.readUInt16LE(start + 6),
    entries: u64At(bytes, start + 32),
    root: u64At(bytes, start + 40),
  })
  return {
    transaction: u64At(bytes, at + 152),
    lastPage: u64At(bytes, at + 144),
    pageBytes,
    trees: [tree(at + 48), tree(at + 96)],
  }
}

/** Returns whether no root is newer than the meta page's transaction. LMDB keeps the roots of both meta pages. */
function hasOwnRoots(bytes: Buffer, { transaction, pageBytes, trees }: Meta): boolean {
  return trees.every(({ root }) => {
    const start = root * pageBytes
    return root === noPage || start + pageBytes > bytes.length || u64At(bytes, start + 8) <= transaction
  })
}

/** Walks the trees of one file. No page may be reached twice. */
class TreeWalk {
  readonly #bytes: Buffer
  readonly #pageBytes: number
  readonly #path: string
  readonly #visit: RowVisitor | undefined
  readonly #reached = new Set<number>([0, 1])
  #entries = 0
  #hasOrderedBytes = true
  /** The last key seen, and whether it came from a branch. The next leaf may have the same key as the branch. */
  #lastKey: Buffer | undefined
  #isBound = false

  constructor(bytes: Buffer, pageBytes: number, path: string, visit: RowVisitor | undefined) {
    this.#visit = visit
    this.#bytes = bytes
    this.#pageBytes = pageBytes
    this.#path = path
  }

  get highestPage(): number {
    return Math.max(...this.#reached)
  }

  check(tree: Tree): void {
    this.#entries = 0
    this.#hasOrderedBytes = tree.hasOrderedBytes
    this.#lastKey = undefined
    if (tree.depth > depthMax) throw damaged(this.#path, `a tree is ${tree.depth} levels deep`)
    if (tree.root !== noPage) this.#checkPage(tree.root, tree.depth)
    if (this.#entries !== tree.entries) {
      throw damaged(this.#path, `a tree has ${this.#entries} entries instead of ${tree.entries}`)
    }
  }

  /** Returns the offset of a page in the file, after checking its number, length and flags. */
  #startOf(page: number, pages: number, flags: number): number {
    const start = page * this.#pageBytes
    if (!(start + pages * this.#pageBytes <= this.#bytes.length)) {
      throw damaged(this.#path, `it refers to page ${page}, beyond its end`)
    }
    for (let next = page; next < page + pages; next++) {
      if (this.#reached.has(next)) throw damaged(this.#path, `page ${next} is used twice`)
      this.#reached.add(next)
    }
    if (u64At(this.#bytes, start) !== page || this.#bytes.readUInt16LE(start + 18) !== flags) {
      throw damaged(this.#path, `page ${page} has an invalid header`)
    }
    return start
  }

  #checkPage(page: number, levels: number): void {
    if (levels < 1) throw damaged(this.#path, `page ${page} lies below the leaves`)
    const start = this.#startOf(page, 1, levels === 1 ? leafFlag : branchFlag)
    const body = start + pageHeaderBytes
    const end = start + this.#pageBytes
    const lower = this.#bytes.readUInt16LE(start + 20)
    if ((lower & 1) !== 0 || body + lower > end) throw damaged(this.#path, `page ${page} has ${lower} bytes of offsets`)
    for (let at = body; at < body + lower; at += 2) {
      const node = body + this.#bytes.readUInt16LE(at)
      const keyEnd = node + nodeHeaderBytes
      if (node < body + lower || keyEnd > end || keyEnd + this.#bytes.readUInt16LE(node + 6) > end) {
        throw damaged(this.#path, `page ${page} has an entry out of bounds`)
      }
      const key = this.#bytes.subarray(keyEnd, keyEnd + this.#bytes.readUInt16LE(node + 6))
      if (levels > 1) {
        // LMDB ignores the first key of a branch.
        if (at > body) this.#checkOrder(page, key, 'branch')
        this.#checkPage(this.#bytes.readUInt32LE(node) + this.#bytes.readUInt16LE(node + 4) * 2 ** 32, levels - 1)
      } else {
        this.#checkOrder(page, key, 'leaf')
        const value = this.#checkLeaf(page, node, end)
        // The other tree lists free pages.
        if (this.#hasOrderedBytes) this.#visit?.(key, value)
      }
    }
  }

  /** Keys ascend along the leaves. A branch's key lies between the leaves before it and those below it. */
  #checkOrder(page: number, key: Buffer, kind: 'branch' | 'leaf'): void {
    if (!this.#hasOrderedBytes) return
    const order = this.#lastKey === undefined ? 1 : Buffer.compare(key, this.#lastKey)
    if (order < 0 || (order === 0 && !this.#isBound))
      throw damaged(this.#path, `page ${page} has its keys out of order`)
    this.#lastKey = key
    this.#isBound = kind === 'branch'
  }

  /** Returns the value of an entry. */
  #checkLeaf(page: number, node: number, end: number): Buffer {
    this.#entries++
    const flags = this.#bytes.readUInt16LE(node + 4)
    const valueBytes = this.#bytes.readUInt32LE(node)
    const value = node + nodeHeaderBytes + this.#bytes.readUInt16LE(node + 6)
    const heldBytes = flags === inOverflowPages ? 8 : valueBytes
    if ((flags !== 0 && flags !== inOverflowPages) || value + heldBytes > end) {
      throw damaged(this.#path, `page ${page} has a value out of bounds`)
    }
    if (flags !== inOverflowPages) return this.#bytes.subarray(value, value + valueBytes)
    const pages = Math.ceil((pageHeaderBytes + valueBytes) / this.#pageBytes)
    const first = u64At(this.#bytes, value)
    const start = this.#startOf(first, pages, overflowFlag)
    if (this.#bytes.readUInt32LE(start + 20) < pages)
      throw damaged(this.#path, `page ${first} is too short for its value`)
    return this.#bytes.subarray(start + pageHeaderBytes, start + pageHeaderBytes + valueBytes)
  }
}
