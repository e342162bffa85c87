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
import { writeRow } from '../../../src/cluster/bulk/rows.ts'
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

/** Version 3. Every later release must read these bytes. */
const golden = Buffer.from(
  [
    'U1dCQUNLVVADAAAAeSS34oAwDWS8zDNhKC/jBUwT6hzYBhvfeedlHkkF98kBzgAAACi1L/0ASC0GAOLPLSBQTdMGn/6zpy2QJqpZiiaNuPKoqhJO',
    'G7GM4TmhMTNTa4+GR/Iic2co5EJ57WEcoIRuyYvMXXtXcrRJXYASugkAKJA7AxPObhjkWlxs9213oXujdVVBtZbb2QHpKsq/99FlVsFVXODvjYOy',
    'WRmlc3ui9PvE7c1SaUn8rm7vXcjk8ns2iO5guHMnxFnKLZfqO6vkBcaHW8BdpT6IgJI2Ht2IVLcj5/clIVVqvikIBpA7J0s2pjp3BAMAcCEl0DOj',
    'BQADVOjScey6W4BT6MOm/XmwOVWLwEDNJTsLwOC75rs2aWgClAAAACi1L/0ASF0EAKLKHx2Ap2kDyN3YIisWSd8btJvI6GIaB3yk/0sDRZMwAgm3',
    'aaiuEFyC23mUAU16c5uG6sjZxMEjcYAmvQE4FAx1xYg9XgSu05JkvslsrS+MiYUhbdx8CxSzwH2dDybKwhItsdeXo8eLq+nc/DS9fnDzo5HUBq8j',
    'N+dsQ2e8fofpEQICAHAhBehsRgFKM3dU8KzYSkh3F7gzbojrBqHHH6w8kJjwttDYe2LeMgMeAAAAKLUv/QBIqQAAAQAOAAAAYQAAAAAAAAAAAgEA',
    'AAAxCASGImxn9qTdn7VafMhEWY1t3kgR9eheh4oYxNabFQADHgAAACi1L/0ASKkAAAEADgAAAGIAAAAAAAAAAAIBAAAAMjP+zB7z9Gm+ToS48BEJ',
    'rsJZ1RD05NtoOeC6NErNJYqlApEAAAAotS/9AEhFBABySh8dgLVpA8G2Y5NIsUj6ntkdhNIvpnGUj4XwqJOYGgEFyHqHnQHAJTnpYRKL9oWsd9iz',
    'NRUnE9SHRfsyFAYEO3MFYzcITHqLdr9U09qbTk3jlBTwOiObaiTf3if1UOM0b7nbm7PYnLzovI6Lbh94PUkKSgK3K6/jIuR2TG5PEAIAcCGlO5t7',
    'qMmBZtXmfo0GOhbACEpHTeuJs+Z4gGk3I7St8j11HZMECQAAACi1L/0ASAEAAOxZLA0/mW4O3afUmwlGkhZbofv68rXOp/wKT69x0IGUBTcBAAAo',
    'tS/9AEh1CQA22EMhMKu0DUBe36tWtKPWhG5rbozr0Lxe69e6TrunDkZkRKRwNwA8ADcAfHyftI9lclNS8njLUdqcWK3zu6p1/MPvksZWczie/d7b',
    '8qHoeJWk+gXPEJW6lX9p4Lm14TTml0ep7NdUFJSSuO2pIKilfsqbD3zqbYyTJKsN1FK/hQKRwFeSwdqWA22blO3+7TaFt3TaxCRr6HeGqLRMCoit',
    'B+ac/HabuqskQXm87mK/J8oGnply+zkaxQLP2hbml8AzNCuE5f4UeEZsHWU/3ewFTr/v5jGNo3nk+Ahn5JfAM6MNkHYqO2qlniR2WNHviZhy+/2h',
    '6DBZQDAgELAAUCQQx6P0SwPPShtW/xzNJ8dHOBMCCQC2QCtAMIx2XyW2YHcoYlBZqM684UI01tmMAs2l7xP+syYqK1Sz9t3ICcnkSazwZ2fZuuGL',
    'oD/+7zQSXAEAAA==',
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
function forge(frames: readonly Frame[], version = 3): Buffer {
  const sha = (...parts: Buffer[]): Buffer => hash('sha256', Buffer.concat(parts), 'buffer')
  const start = [Buffer.from('SWBACKUP'), u32(version)]
  const parts = [Buffer.concat([...start, sha(...start)])]
  for (const [kind, payload] of frames) {
    const head = [Buffer.of(kind), u32(payload.length)]
    parts.push(Buffer.concat([...head, payload, sha(parts.at(-1)!.subarray(-32), ...head, sha(payload))]))
  }
  return Buffer.concat([...parts, u32(parts.at(-1)!.length)])
}

test('The golden vector of version 3 is read, also one byte at a time', async () => {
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
  await assert.rejects(read([forge([], 2)]), { code: 'DIRECTORY_UNUSABLE', message: /has format 2/ })
  await assertRefused([Buffer.from('age-encryption.org/v1\n')], /If it is encrypted/)
})
