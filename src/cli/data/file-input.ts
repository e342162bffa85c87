/** Reads the bytes of a file or of standard input, and unpacks gzip. */

import { open } from 'node:fs/promises'
import { pipeline, type Readable } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { SunwiseError } from '../../base/errors.ts'
import { directoryError } from './unsupported-files.ts'

const chunkBytes = 256 * 1024
/** Enough to recognize every format. */
const headBytes = 4096

type Peeked = {
  /** The first bytes, as Latin-1. */
  readonly head: string
  /** All bytes, including those of the head. */
  readonly chunks: AsyncIterable<Buffer>
}

export type FileInput = AsyncDisposable &
  Peeked & {
    /** Whether the file is compressed. `head` and `chunks` are unpacked. */
    readonly isGzip: boolean
    /** Returns how much of the file itself has been read. */
    progress(): { readonly bytes: number; readonly bytesTotal: number | undefined }
    /** Makes `chunks` fail, also while it waits for input. */
    interrupt(): void
  }

/** Opens a file, or `stdin` for `-`. @throws BAD_REQUEST for a directory, and for damaged gzip */
export async function openFileInput(file: string, stdin: Readable): Promise<FileInput> {
  await using held = new AsyncDisposableStack()
  const handle = file === '-' ? undefined : held.use(await open(file))
  const stats = await handle?.stat()
  if (stats?.isDirectory()) throw directoryError(file)
  const stream = handle?.createReadStream({ highWaterMark: chunkBytes, autoClose: false }) ?? stdin
  // An open pipe would keep the process alive.
  held.defer(() => void stream.destroy())
  let bytes = 0
  async function* counted(): AsyncGenerator<Buffer> {
    for await (const chunk of stream as AsyncIterable<Buffer>) {
      bytes += chunk.length
      yield chunk
    }
  }
  const raw = await peek(counted())
  const isGzip = raw.head.startsWith('\x1f\x8b')
  const content = isGzip ? await peek(gunzip(raw.chunks)) : raw
  const owned = held.move()
  return {
    ...content,
    isGzip,
    progress: () => ({ bytes, bytesTotal: stats?.isFile() ? stats.size : undefined }),
    interrupt: () => stream.destroy(),
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  }
}

async function peek(source: AsyncGenerator<Buffer>): Promise<Peeked> {
  const first: Buffer[] = []
  let head = ''
  while (head.length < headBytes) {
    const { done, value } = await source.next()
    if (done) break
    first.push(value)
    head += value.toString('latin1', 0, headBytes - head.length)
  }
  async function* all(): AsyncGenerator<Buffer> {
    yield* first.splice(0)
    yield* source
  }
  return { head, chunks: all() }
}

/** Also unpacks several gzip files that follow each other. */
async function* gunzip(packed: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  try {
    // A failure of any part destroys the last stream, and so ends this loop.
    yield* pipeline(packed, createGunzip({ chunkSize: chunkBytes }), () => {})
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException
    if (!code?.startsWith('Z_')) throw cause
    const text = `Cannot unpack the input: its gzip data is damaged or cut short (${message}). Copy it again`
    throw new SunwiseError('BAD_REQUEST', text, { cause })
  }
}
