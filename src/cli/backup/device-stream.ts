/**
 * Reads a file from its device, as `dd iflag=direct` does. The page cache may keep a backup for
 * weeks, so a check that read the cache would not see a bit that has flipped on the disk.
 */
import { constants, createReadStream, statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { Readable } from 'node:stream'

/** A direct read must cover whole blocks of the device. This is a multiple of every common block size. */
const blockBytes = 64 * 1024
/** The kernel does not read ahead of a direct read, so reads grow to this size. */
const chunkBytesMax = 16 * blockBytes

/** One buffer for each read that was in progress at the same time. */
const idleBuffers: Buffer[] = []

/** A direct read needs aligned memory, and V8 gives a resizable buffer whole pages. */
const newAlignedBuffer = (): Buffer => Buffer.from(new ArrayBuffer(chunkBytesMax, { maxByteLength: chunkBytesMax }))

/** Returns the bytes of a file from `start` on. Uses the cache only if the file system has no direct reads. */
export function deviceStream(file: string, start = 0): Readable {
  return Readable.from(chunksOf(file, start), { objectMode: false, highWaterMark: 1 })
}

async function* chunksOf(file: string, start: number): AsyncGenerator<Buffer, void> {
  let position = start
  if (constants.O_DIRECT !== undefined && statSync(file).isFile()) {
    try {
      await using handle = await open(file, constants.O_RDONLY | constants.O_DIRECT)
      for (let length = blockBytes; ; length = Math.min(4 * length, chunkBytesMax)) {
        const skipped = position % blockBytes
        const buffer = idleBuffers.pop() ?? newAlignedBuffer()
        const { bytesRead } = await handle.read(buffer, 0, length, position - skipped)
        const chunk = Buffer.from(buffer.subarray(skipped, bytesRead))
        idleBuffers.push(buffer)
        if (chunk.length === 0) return
        position += chunk.length
        yield chunk
      }
    } catch (error) {
      // Some file systems refuse the flag, and others the read.
      if (!['EINVAL', 'ENOTSUP'].includes(Object(error).code)) throw error
    }
  }
  // A named pipe cannot seek, not even to its start.
  yield* createReadStream(file, { highWaterMark: chunkBytesMax, start: position || undefined })
}
