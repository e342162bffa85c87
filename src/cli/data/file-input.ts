/** Reads the text of a file or of standard input, and unpacks gzip. */

import { open } from 'node:fs/promises'
import { pipeline, type Readable } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { SunwiseError } from '../../base/errors.ts'
import { FileDecoder } from '../../os/text.ts'
import { checkSupported } from './unsupported-files.ts'

const chunkBytes = 256 * 1024
/** Enough to recognize every format. */
const headLength = 4096

/** `chunks` has all of the input, including its beginning `head`. */
export type TextInput = { readonly head: string; readonly chunks: AsyncGenerator<string> }

export type FileInput = AsyncDisposable &
  TextInput & {
    /** For messages. */
    readonly name: string
    /** Returns how much of the file itself has been read. */
    progress(): { readonly bytes: number; readonly bytesTotal: number | undefined }
    /** Makes `chunks` fail, also while it waits for input. */
    interrupt(): void
  }

/** Opens a file, or `stdin` for `-`. @throws BAD_REQUEST if it is not text, or has an unsupported format */
export async function openFileInput(file: string, stdin: Readable, encoding: string | undefined): Promise<FileInput> {
  await using held = new AsyncDisposableStack()
  const name = file === '-' ? 'standard input' : file
  const handle = file === '-' ? undefined : held.use(await open(file))
  const stats = await handle?.stat()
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
  const raw = await peekBytes(counted())
  const isGzip = raw.head[0] === 0x1f && raw.head[1] === 0x8b
  const content = isGzip ? await peekBytes(gunzip(raw.chunks)) : raw
  // A command that fails before a pipe leaves it empty, and a shell reports only the last exit code.
  if (content.head.length === 0 && !stats?.isFile())
    throw new SunwiseError(
      'BAD_REQUEST',
      `Cannot import ${name}: it is empty. Check whether the command that writes it has failed`,
    )
  checkSupported('bytes', content.head.toString('latin1'), { file, isGzip, encoding })
  const advice = 'Name its encoding, for example with --encoding windows-1252 for a file of a spreadsheet'
  const decoder = new FileDecoder(content.head, { name, code: 'BAD_REQUEST', encoding, advice })
  async function* decoded(): AsyncGenerator<string> {
    for await (const chunk of content.chunks) yield decoder.decode(chunk, false)
    yield decoder.decode(new Uint8Array(0), true)
  }
  const text = await peek(decoded(), headLength)
  checkSupported('text', text.head, { file, isGzip, encoding })
  const owned = held.move()
  return {
    ...text,
    name,
    progress: () => ({ bytes, bytesTotal: stats?.isFile() ? stats.size : undefined }),
    interrupt: () => stream.destroy(),
    [Symbol.asyncDispose]: () => owned.disposeAsync(),
  }
}

/** Returns the first chunks, which have at least `length` unless the input is shorter, and all chunks. */
async function lookAhead<Chunk extends string | Buffer>(
  source: AsyncGenerator<Chunk>,
  length: number,
): Promise<[Chunk[], AsyncGenerator<Chunk>]> {
  const first: Chunk[] = []
  for (let sum = 0; sum < length; ) {
    const { done, value } = await source.next()
    if (done) break
    first.push(value)
    sum += value.length
  }
  async function* all(): AsyncGenerator<Chunk> {
    yield* first.splice(0)
    yield* source
  }
  return [first, all()]
}

/** Returns the same text with a `head` of `length`. */
export async function peek(source: AsyncGenerator<string>, length: number): Promise<TextInput> {
  const [first, chunks] = await lookAhead(source, length)
  return { head: first.join('').slice(0, length), chunks }
}

async function peekBytes(source: AsyncGenerator<Buffer>): Promise<{ head: Buffer; chunks: AsyncGenerator<Buffer> }> {
  const [first, chunks] = await lookAhead(source, headLength)
  return { head: Buffer.concat(first).subarray(0, headLength), chunks }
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
