/**
 * Overwrites the unused parts of a shard's log files with zeros. Files are reused without being
 * cleared, so old records stay in free files, and after the end of each live segment.
 *
 * The log keeps working meanwhile. Both write on the shard's thread, and each step asks the log anew
 * how much of a file it uses. Retirement markers stay, because recovery needs them (log-group.ts).
 */
import type { SunwiseError } from '../../../base/errors.ts'
import type { Disk, DiskFile, Done } from '../../../env.ts'
import { type CommitLog, segmentFileName } from './commit-log.ts'
import { type LogSeal, retiredSequence, retirementMarkerBytes, secondMarkerOffset } from './log-group.ts'
import { listSegments } from './log-recovery.ts'

/** The part of the store whose log is wiped. */
export type WipedStore = {
  readonly options: { readonly disk: Disk; readonly directory: string }
  readonly log: CommitLog
  readonly seal: LogSeal
}

/** Work that continues at the next tick after each `yield`. */
export type Steps<Result = void> = Generator<void, Result, void>

/** Bytes per step. The next sync of the log may have to wait for them. */
const stepBytes = 1024 * 1024

/** Wipes all files, and makes that and earlier removals durable. @throws DISK_FULL, DISK_FAILED, OVERLOADED */
export function* wipeLog(store: WipedStore): Steps {
  const { disk, directory } = store.options
  const zeros = new Uint8Array(stepBytes)
  for (const segment of listSegments(disk, directory)) {
    // The log may have removed the file during an earlier step.
    if (!listSegments(disk, directory).includes(segment)) continue
    const file = disk.openNow(`${directory}/${segmentFileName(segment)}`)
    try {
      yield* wipeFile(store, segment, file, zeros)
      yield* awaited((done) => file.sync(done))
    } finally {
      file.close()
    }
  }
  yield* awaited((done) => disk.syncDirectory(directory, done))
}

function* wipeFile({ log, seal }: WipedStore, segment: number, file: DiskFile, zeros: Uint8Array): Steps {
  const fileBytes = file.sizeNow()
  for (let at = 0; at < fileBytes; yield) {
    // A checkpoint may be copying a segment that was retired after its pin began.
    if (log.isPinned) continue
    at = Math.max(at, log.written.find((live) => live.segment === segment)?.bytes ?? 0)
    const end = Math.min(fileBytes, at + stepBytes)
    for (const marker of [0, secondMarkerOffset]) {
      if (marker < at || !hasMarker(file, marker, seal)) continue
      if (at < marker) file.writeNow(zeros, 0, marker - at, at)
      at = marker + retirementMarkerBytes
    }
    if (at < end) file.writeNow(zeros, 0, end - at, at)
    at = end
  }
}

function hasMarker(file: DiskFile, offset: number, seal: LogSeal): boolean {
  const u8 = new Uint8Array(retirementMarkerBytes)
  file.readNow(u8, 0, u8.length, offset)
  return retiredSequence(u8, new Int32Array(u8.buffer), 0, seal) >= 0
}

/** Waits for a call of the disk, and throws its error. */
function* awaited(call: (done: Done) => void): Steps {
  const results: (SunwiseError | undefined)[] = []
  call((error) => results.push(error))
  while (results.length === 0) yield
  if (results[0] !== undefined) throw results[0]
}
