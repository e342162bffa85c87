/**
 * Checks the claim of src/model/versions/dot-bounds.ts: if bounds agree, the replica that did not
 * read had the record that was read. Whenever a replica gives bounds, the oracle reads its record,
 * past all caches. Messages may be late, so it compares all bounds that were ever given for a key,
 * even if they never met.
 */
import { SunwiseError } from '../../../../src/base/errors.ts'
import type { ThreadReads } from '../../../../src/cluster/replica/thread-reads.ts'
import { KeyRecord } from '../../../../src/engine/frames/key-record.ts'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import { bucketIdAt, keyBytesAt, recordHeaderBytes, sizeAt } from '../../../../src/engine/storage/record.ts'
import type { ShardMemory } from '../../../../src/engine/storage/shard-memory.ts'
import { ShardReader } from '../../../../src/engine/storage/shard-reader.ts'
import { TableFinder, type TableFinderOptions } from '../../../../src/engine/storage/tables/reads/table-finder.ts'
import { createTableMemory, ViewWord } from '../../../../src/engine/storage/tables/reads/table-view.ts'
import { DigestSum } from '../../../../src/model/versions/digest.ts'
import { boundsAgree, type DotBounds, type EncodedBounds } from '../../../../src/model/versions/dot-bounds.ts'
import type { SimNode } from '../sim-node.ts'

/** Bounds, and the record that their replica had. */
type Claim = EncodedBounds & {
  readonly node: string
  readonly digest: string
  readonly expiresAtMs: number
  /** The latest time that a clock had shown. */
  readonly atMs: number
}

const absent = '0,0'
const i32 = new Int32Array(64 * 1024)
const u8 = new Uint8Array(i32.buffer)
const [record, sum] = [new KeyRecord(), new DigestSum()]
/** With these, a finder caches nothing and reports no damage. */
const { control, pins, blocks, records } = createTableMemory(4096, 0)
new Int32Array(control)[ViewWord.tables] = 1

export class BoundsOracle {
  readonly #report: (violation: string) => void
  readonly #claims = new Map<string, Record<'read' | 'unread', Map<string, Claim>>>()
  #last: Claim | undefined
  #latestMs = 0
  /** Records that quorum reads began with, and those of them from a table. */
  readonly counts = { found: 0, foundInTable: 0 }

  constructor(report: (violation: string) => void) {
    this.#report = report
  }

  /** Checks all bounds that a reader gives from now on. */
  watchReader(node: SimNode, reader: ShardReader, memory: ShardMemory, options: TableFinderOptions): void {
    const { disk, reads } = node
    const finder = new TableFinder({
      ...options,
      disk,
      memory: { ...memory.tables, control, pins, blocks, records },
      readPolicy: undefined,
    })
    const witness = new ShardReader(memory, false, finder)
    const { boundUnread, beginBounds, endBounds } = reader
    let isBegun = false
    reader.boundUnread = (bounds, ...target) => {
      const hasBounds = boundUnread.call(reader, bounds, ...target)
      isBegun = false
      this.#last = undefined
      if (!hasBounds) return false
      const [, , bucketId, key, start, length] = target
      try {
        const bytes = reads.as('background', () => witness.readRecord(...target, i32))
        record.load(u8, i32, 0, Math.max(0, bytes), witness.actors)
        this.#add('unread', node, bucketId, key.subarray(start, start + length), bounds)
      } catch (error) {
        // Until a replica notices damage, it confirms the record that it had.
        if (!(error instanceof SunwiseError)) throw error
      }
      return true
    }
    reader.beginBounds = (...target) => {
      isBegun = true
      beginBounds.call(reader, ...target)
    }
    reader.endBounds = (bounds, partition, bytes, words) => {
      endBounds.call(reader, bounds, partition, bytes, words)
      if (isBegun) this.counts.found++
      if (isBegun && reader.isFromTable) this.counts.foundInTable++
      isBegun = false
      if (bounds.length === 0) return
      record.load(bytes, words, 0, sizeAt(words, 0), reader.actors)
      const key = bytes.subarray(recordHeaderBytes, recordHeaderBytes + keyBytesAt(bytes, 0))
      this.#add('read', node, bucketIdAt(words, 0), key, bounds)
    }
  }

  /** Checks that the digest which a replica confirms is its own. A request may carry the bounds of another record. */
  watchRequests(reads: ThreadReads): void {
    const { read, confirmations } = reads
    reads.read = (frame, ...rest) => {
      const before = confirmations.dots
      const result = read.call(reads, frame, ...rest)
      const own = this.#last
      if (confirmations.dots === before || own === undefined || own.digest === absent) return result
      const digest = String(frame.i32.subarray(frame.bodyStart >>> 2, (frame.bodyStart >>> 2) + 2))
      if (digest !== own.digest || frame.has(RequestFlag.inTerm | RequestFlag.repair))
        this.#report(`dot bounds: ${own.node} has ${own.digest}, and must not confirm ${digest} by dots`)
      return result
    }
  }

  #add(side: 'read' | 'unread', node: SimNode, bucketId: number, key: Uint8Array, { i32, length }: DotBounds): void {
    record.readDigest(sum, false)
    this.#latestMs = Math.max(this.#latestMs, node.clock.epochMs())
    const claim: Claim = {
      i32: i32.slice(0, length >>> 2),
      start: 0,
      length,
      node: node.name,
      digest: String([sum.low | 0, sum.high | 0]),
      expiresAtMs: Math.max(...record.versions.map(({ expiresAtMs }) => expiresAtMs || Infinity)),
      atMs: this.#latestMs,
    }
    this.#last = claim
    const name = `${bucketId}/${Buffer.from(key)}`
    const claims = this.#claims.get(name) ?? { read: new Map<string, Claim>(), unread: new Map<string, Claim>() }
    const id = `${claim.node} ${claim.digest} ${claim.i32}`
    if (claims[side].has(id)) return
    this.#claims.set(name, claims)
    claims[side].set(id, claim)
    for (const other of claims[side === 'read' ? 'unread' : 'read'].values()) {
      const [read, unread] = side === 'read' ? [claim, other] : [other, claim]
      if (read.digest === unread.digest || read.node === unread.node || !boundsAgree(read, unread)) continue
      // No read returns a value that has expired and was purged.
      if (unread.digest === absent && read.expiresAtMs <= unread.atMs) continue
      this.#report(`dot bounds of ${name} agree: read ${textOf(read)}, unread ${textOf(unread)}`)
    }
  }
}

const textOf = ({ node, digest, i32, atMs }: Claim): string => `${digest} on ${node} at ${atMs} with [${i32}]`
