/** Applies the `keepHint` and `dropHint` requests of a shard. hint-record.ts describes their records. */
import { assert } from '../../base/assert.ts'
import { SunwiseError } from '../../base/errors.ts'
import { hintBucketId } from '../../config.ts'
import { ContentTypes } from '../../model/versions/content-types.ts'
import { versionOf } from '../../model/versions/mutation.ts'
import { noDedupIds } from '../../model/versions/version-set.ts'
import { flagsAt, RecordFlag, sizeOfRecord } from '../storage/record.ts'
import { isHintValue, mergeHintValues } from './hint-record.ts'
import { type BlockReason, type KeyWriter, malformed } from './key-writer.ts'

/**
 * Stores a hint, merged with an existing one for the same key and target.
 * @throws TABLE_CORRUPT, DISK_FAILED
 */
export function keepHint(writer: KeyWriter): BlockReason {
  const { store, frame } = writer
  assert(frame.bucketId === hintBucketId, 'A hint must be in the hint bucket')
  if (!isHintValue(frame.body)) return malformed('record')
  if (!writer.lookup()) return 'needsBlock'
  const [old] = store.setOf(store.found).versions
  const existing = old?.tombstone === false ? old.value : undefined
  const value = existing === undefined ? frame.body : mergeHintValues(existing, frame.body)
  // A hint that adds nothing is still written if the old record is not as durable as requested, or
  // if the log has failed.
  if (value !== existing || !writer.mayStayAsItIs) return stageHint(writer, value)
  writer.result.createEmpty()
  return writer.respondUnchanged(0)
}

/** Removes a hint. If the hint reappears after a crash, it is delivered again, which is harmless. */
export function dropHint(writer: KeyWriter): BlockReason {
  const { store, frame } = writer
  writer.find()
  const { u8, at, bytes } = store.found
  // A hint that may be in a table gets a tombstone at once, which saves reading the table.
  const isGone =
    bytes === 0
      ? !store.mayBeInTables(frame.partition, frame.bucketId, frame.u8, frame.keyStart, frame.keyBytes)
      : (flagsAt(u8, at) & RecordFlag.tombstone) !== 0
  // After a log failure, the log may hold a later hint that is not visible now but appears after a
  // restart. So attempt the write, which fails, instead of confirming the removal.
  if (!isGone || store.failure !== undefined) return stageHint(writer, undefined)
  writer.result.createEmpty()
  return writer.respondWithoutDurability()
}

/** Writes a hint's record, or a tombstone if `value` is undefined. */
function stageHint(writer: KeyWriter, value: Uint8Array | undefined): BlockReason {
  const { store, frame } = writer
  // No write has the counter 0, so a hint uses no dot.
  const dot = { actor: store.actor, counter: 0 }
  const content = value && { expiresAtMs: 0, contentType: ContentTypes[0]!, value }
  const stamp = value && { timeUs: 1000 * Math.floor(writer.time.epochMs()), id: 0 }
  const isBlind = false
  const version = versionOf(content, dot, stamp, isBlind)
  const set = { versions: [version], vector: [dot], lastBlindStamp: undefined, dedupIds: noDedupIds }
  const bytes = sizeOfRecord(set, frame.keyBytes)
  if (bytes > store.recordBytesMax) {
    const message = `Cannot keep versions of ${bytes} bytes: a segment holds at most ${store.recordBytesMax}`
    return new SunwiseError('VERSION_SET_TOO_LARGE', message)
  }
  const growth = bytes - writer.oldMemoryBytes
  // A tombstone needs no sync (see `dropHint`). It may also use the space that is reserved for
  // deletes, as may a hint that does not grow.
  const sync = value !== undefined && writer.mustSync()
  if (!writer.stage(set, bytes, growth, value === undefined || growth <= 0, sync)) return 'needsSpace'
  writer.result.createEmpty()
  return writer.respondStaged(0, sync)
}
