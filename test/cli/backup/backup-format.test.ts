/** The stream of a backup: its golden vector, and what a reader does with damage. */

import assert from 'node:assert/strict'
import { hash, randomBytes } from 'node:crypto'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { BackupBytes, FrameKind, sectionsMax } from '../../../src/cli/backup/backup-format.ts'
import { BackupReader } from '../../../src/cli/backup/backup-reader.ts'
import { BackupWriter } from '../../../src/cli/backup/backup-writer.ts'
import { streamSink } from '../../../src/cli/data/exporter.ts'
import { writeRow } from '../../../src/replication/bulk/rows.ts'
import { fc } from '../../support/property.ts'
import { partsOf } from './backup-parts.ts'
import { settings } from './fake-member.ts'

const gone = { ...settings, name: 'gone' }
const header = {
  createdMs: 1_790_000_000_000,
  storeId: 'c1',
  replicationFactor: 3,
  hasUsers: true,
  buckets: [settings],
}

function rowOf(key: string, value: string): Buffer {
  const writer = new ByteWriter()
  writeRow(writer, Buffer.from(key), [{ value: Buffer.from(value), contentType: 'text/plain', expiresAtMs: undefined }])
  return Buffer.from(writer.written)
}

const rows = [rowOf('a', '1'), rowOf('b', '2')]
const trailer = {
  buckets: [{ settings, read: 'all', isStale: false, records: 2, largestValueBytes: 1, bytes: 42 }],
  users: [{ name: 'ada', role: 'admin', buckets: null, passwordHash: 'p' }],
  tokens: [{ id: '0123456789abcdef', user: 'ada', description: null, createdAtMs: 1, hash: 'h' }],
} as const

/** Version 2. Every later release must read these bytes. */
const golden = Buffer.from(
  [
    'U1dCQUNLVVACAAAA+VTJBSyPaGCbvEtB8qroWkYIDN1GpbXfwqmQgjNxgqABvwAAACi1L/0AWLUFAHIOKiBQTdMGTyP0tAXSRDVL0aQRVx5VV4BW',
    'bpl+zwmNmZlaAw2FRvLictfehRxlUhOghG4BisRxj0CEs5uCXIuL7b7tLnRvWlcTVEu5nReQbqL8ex/dZRNcxQX+3hyUzcoondsTpd8hbmeWSuvh',
    'd3V778Illd+TQXRGwp07G85KbrlU31klIzAy3ADuKvVBA5S08eg6pLr9OL8rB6lS8y0xIHDcGVGyMdU5IwMAcCEl0DOjBQADxC6GgDe9cZttukwh',
    'CWjxKqcx+y7pe0VlU3H5iks9LfwCggAAACi1L/0AWM0DADJJGxmAOW3I/tteikXS99CkEcpDlNQHfXjUSUyNC0x6iT1Z2zipICYs2tdAAAjYE2ck',
    '5KaArcco80u1195wah63NPJ6Mmzqkel2PqmJHqd5zN3enEVOmRad13HR7YjXlV5QH25fXmftSxC5HZXbKwICAHAhBehsRgFJmdmvuST4BmKAWxda',
    'KiBXYDRD4M/eKQO6GE/WYFnBsQMeAAAAKLUv/QBYqQAAAQAOAAAAYQAAAAAAAAAAAgEAAAAxMgnCUwb1JHo4s+sC8xDnFfm7OSmJoWBj3yiGZvB3',
    '52wDHgAAACi1L/0AWKkAAAEADgAAAGIAAAAAAAAAAAIBAAAAMqwrw8rrsxDAdeMWna0IfbPtIKtyMZJrHgJdJX9Ja280AoAAAAAotS/9AFi9AwCi',
    'SBoagDltyP7b7kJF0vfMNhKZA8yof0VrgZOYGgGL2zSkjpxtIFQSEzTpz0AACNQTZuxxU7hOY5L5J7O13jAmHra04eebKOaB+zojTCQPSzTGXm+Q',
    'Hi+uJvQ64udKL6kPry8/P03J66eYXhEDAHAhRc8sosMkAzerihlH1MnoHn4JxEFxsejX7r6cRaDXbXCTFxfoW0LUBAkAAAAotS/9AFgBAADT35Gj',
    '5Psl2ikWMqdvC8DkVIHgg9UCbk9Sw6GA9MpyZAUjAQAAKLUv/QBY1QgAdhQ7ITCrtA1AXN+rVrRD14Rua26GY6YquH6t6/TMqIMRGREpHC8AMgAt',
    'AJM8nnKUNidW6/yuah3P8HuksdUWjme/97ZsKDpeI6lewbNDpW7lVxTw3Ao5jXklvNnAp962OCmyWqGW+iWWAwLfkAvWphho25xs92+3KTyl0yYm',
    'WUO/ZRIf3ydtY5nclAF5vO5ivydKptx+jGZJ4FmbwvwQ+IRmdbDc34JnxNZR9tPNRuD0+24ej1LZr9ENo/njsWgF0k5lR63UksQOK3pD0WGygGBA',
    'ICABsCAOx6OkFLL6x2guOf7BeYDYYmBOyV2lCAoPAGMM0bKBtiBuRgngGE0nxsRsWC+7eW8ZONjRgKF0EFQ2XSS4cCnW2YwCVGuKf6NhrQktJcDg',
    'IF4f9InsNx2j2uRHySXnlkz+7tJIAQAA',
  ].join(''),
  'base64',
)

async function write(records: readonly Buffer[], createdMs = header.createdMs): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  const sink = streamSink(async (bytes) => void chunks.push(bytes))
  const writer = await BackupWriter.begin(sink, { ...header, createdMs })
  const bucket = await writer.beginBucket(settings)
  for (const chunk of records) await (await bucket.encode(chunk)).write()
  await writer.beginBucket(gone)
  await writer.discardBucket()
  const bytes = records.reduce((sum, { length }) => sum + length, 0)
  await writer.end({ ...trailer, buckets: [{ ...trailer.buckets[0], bytes }] })
  return Buffer.concat(chunks)
}

/** Adds all records that the reader returns to `seen`, also if it fails later. */
async function read(chunks: readonly Uint8Array[], seen: Buffer[] = []) {
  using reader = await BackupReader.open(Readable.from(chunks.map((chunk) => Buffer.from(chunk))), 'of the test')
  const sections: string[] = []
  for (let bucket = await reader.nextBucket(); bucket !== undefined; bucket = await reader.nextBucket()) {
    for await (const chunk of reader.rows()) seen.push(chunk)
    sections.push(`${bucket.name}${reader.isDiscarded ? ' discarded' : ''}`)
  }
  return { header: reader.header, sections, records: Buffer.concat(seen), manifest: await reader.end() }
}

/** Also asserts that no wrong record was returned before the failure. */
async function assertRefused(chunks: readonly Uint8Array[], message = /^The backup of the test is damaged/) {
  const seen: Buffer[] = []
  await assert.rejects(read(chunks, seen), { code: 'BACKUP_CORRUPT', message })
  assert.ok(rows.join('').startsWith(seen.join('')))
}

const u32 = (value: number): Buffer => Buffer.from(Uint32Array.of(value).buffer)
type Frame = readonly [kind: number, payload: Buffer]
const framesOf = (stream: Buffer): Frame[] =>
  partsOf(stream)
    .slice(1, -1)
    .map((frame) => [frame[0]!, frame.subarray(5, -32)])

/** Builds a stream with valid checksums from the drawing of the format, without the writer. */
function forge(frames: readonly Frame[], version = 2): Buffer {
  const sha = (...parts: Buffer[]): Buffer => hash('sha256', Buffer.concat(parts), 'buffer')
  const start = [Buffer.from('SWBACKUP'), u32(version)]
  const parts = [Buffer.concat([...start, sha(...start)])]
  for (const [kind, payload] of frames) {
    const head = [Buffer.of(kind), u32(payload.length)]
    parts.push(Buffer.concat([...head, payload, sha(parts.at(-1)!.subarray(-32), ...head, sha(payload))]))
  }
  return Buffer.concat([...parts, u32(parts.at(-1)!.length)])
}

test('The golden vector of version 2 is read, also one byte at a time', async () => {
  const { hasUsers: _, ...start } = header
  for (const chunks of [[golden], [...golden].map((byte) => Buffer.of(byte))])
    assert.deepEqual(await read(chunks), {
      header,
      sections: ['default', 'gone discarded'],
      records: Buffer.from(rows.join('')),
      manifest: { ...start, ...trailer, bytes: golden.length },
    })
})

test('The writer writes the golden vector, apart from the choices of zstd', async () => {
  const written = await write(rows)
  const contentOf = (stream: Buffer) => framesOf(stream).map(([kind, bytes]) => `${kind} ${zstdDecompressSync(bytes)}`)
  assert.deepEqual(contentOf(written), contentOf(golden))
  for (const stream of [written, golden]) assert.deepEqual(forge(framesOf(stream)), stream)
})

test('A record may be larger than a frame, and is compressed (slow)', async () => {
  const row = rowOf(
    'a',
    randomBytes(16)
      .toString('hex')
      .repeat(BackupBytes.payloadMax / 16),
  )
  const stream = await write([row])
  assert.ok((await read([stream])).records.equals(row))
  assert.ok(stream.length < row.length / 100)
})

test('No cut and no changed bit passes for a whole backup (slow)', async () => {
  await assertRefused([], /it is empty/)
  for (let at = 1; at < golden.length; at++) await assertRefused([golden.subarray(0, at)], /it is cut short/)
  for (let at = 0; at < golden.length; at++) await assertRefused([golden.with(at, golden[at]! ^ (1 << (at % 8)))])
})

test('No bytes can be added, removed or replaced', async () => {
  const edits = [fc.nat(golden.length), fc.nat(40), fc.uint8Array({ maxLength: 40 })] as const
  await fc.assert(
    fc.asyncProperty(...edits, async (at, removed, added) => {
      const chunks = [golden.subarray(0, at), added, golden.subarray(at + removed)]
      fc.pre(!Buffer.concat(chunks).equals(golden))
      await assertRefused(chunks)
    }),
  )
  for (const rest of [Buffer.of(0), golden]) await assertRefused([golden, rest], /other bytes follow its end/)
})

test('No frame can be dropped, repeated, moved, or taken from another backup', async () => {
  const parts = partsOf(golden)
  const others = partsOf(await write(rows, header.createdMs + 1))
  for (const [at, part] of parts.entries()) {
    await assertRefused(parts.toSpliced(at, 1))
    for (const to of parts.keys()) {
      await assertRefused(parts.toSpliced(to, 0, part))
      if (to !== at) await assertRefused(parts.toSpliced(at, 1).toSpliced(to, 0, part))
    }
    if (at > 1 && at < parts.length - 1) await assertRefused([...parts.slice(0, at), ...others.slice(at)])
  }
})

test('Valid checksums do not make a reader accept a bomb, or frames that make no backup', async () => {
  const frames = framesOf(golden)
  const packed = (kind: number, content: string | Buffer): Frame => [kind, zstdCompressSync(content)]
  const bomb = packed(FrameKind.rows, Buffer.alloc(BackupBytes.payloadMax + 1))
  const cases: [Frame[], RegExp][] = [
    [frames.with(2, bomb), /cannot be decompressed/],
    [frames.with(2, [FrameKind.rows, Buffer.from('no zstd')]), /cannot be decompressed/],
    [frames.with(0, packed(FrameKind.header, '{')), /invalid field/],
    [frames.with(1, packed(FrameKind.bucket, JSON.stringify({ ...settings, name: '../users' }))), /invalid field name/],
    [frames.with(2, packed(9, '')), /has kind 9/],
    [frames.toSpliced(1, 1), /has kind 3/],
    [frames.with(3, packed(FrameKind.rows, '{"key"')), /last row of bucket default is incomplete/],
    [frames.with(4, frames[1]!), /has bucket default twice/],
    [frames.toSpliced(3, 1), /trailer lists other buckets/],
    [frames.toSpliced(5, 1), /trailer lists other buckets/],
  ]
  for (const [forged, message] of cases) await assertRefused([forge(forged)], message)
  await assertRefused([partsOf(golden)[0]!, Buffer.of(FrameKind.header), u32(2 ** 32 - 1)], /is too long/)
})

test('An endless row of buckets is refused (slow)', async () => {
  const frames = framesOf(golden)
  const discarded = Array.from({ length: sectionsMax + 1 }, () => frames.slice(4, 6)).flat()
  await assertRefused([forge([frames[0]!, ...discarded])], /too many buckets/)
})

test('A backup of another version is not called damaged, and an encrypted one gets advice', async () => {
  await assert.rejects(read([forge([], 3)]), { code: 'DIRECTORY_UNUSABLE', message: /has format 3/ })
  await assertRefused([Buffer.from('age-encryption.org/v1\n')], /If it is encrypted/)
})
