/** Streams a backup's file from its device. os/disk/device-disk.ts gives the reason and the rules. */
import { createReadStream, statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { blockBytes, chunkBytesMax, directFlags, isRefusal, newAlignedBuffer } from '../../os/disk/device-disk.ts'

/** One buffer for each read that was in progress at the same time. */
const idleBuffers: Buffer[] = []

/** Returns the bytes of a file from `start` on. Uses the cache only if the file system has no direct reads. */
export function deviceStream(file: string, start = 0): Readable {
  return Readable.from(chunksOf(file, start), { objectMode: false, highWaterMark: 1 })
}

async function* chunksOf(file: string, start: number): AsyncGenerator<Buffer, void> {
  let position = start
  if (directFlags !== undefined && statSync(file).isFile()) {
    try {
      await using handle = await open(file, directFlags)
      // The kernel does not read ahead of a direct read, so the reads grow.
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
      if (!isRefusal(error)) throw error
    }
  }
  // A named pipe cannot seek, not even to its start.
  yield* createReadStream(file, { highWaterMark: chunkBytesMax, start: position || undefined })
}
