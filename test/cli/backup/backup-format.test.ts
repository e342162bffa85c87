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
import { lastChecksumOf, partsOf } from './backup-parts.ts'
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
      manifest: { ...start, ...trailer, bytes: golden.length, checksum: lastChecksumOf(golden) },
    })
})

test('The writer writes the golden vector, apart from the choices of zstd', async () => {
  const written = await write(rows)
  const contentOf = (stream: Buffer) => framesOf(stream).map(([kind, bytes]) => `${kind} ${zstdDecompressSync(bytes)}`)
  assert.deepEqual(contentOf(written), contentOf(golden))
  for (const stream of [written, golden]) assert.deepEqual(forge(framesOf(stream)), stream)
})

/** Version 4, an increment of `golden`. Every later release must read these bytes. */
const goldenIncrement = Buffer.from(
  [
    'U1dCQUNLVVAEAAAAOykn5mdJkVyG9EBeX/v3OFMw2xoY60QvRdoHXJpiWGQBDAEAACi1L/0ASB0IABaUPCJAa6sDeAjGFXLrIrHSlJIoZWwgyAaj',
    'KR//8f+jjxgVRXFBMQAwADMAetm8oGY64hlbLyNLA7kKR4s+wlY78GDrVc0xcDx6oq5fBBxhyyPkcRK9VCzu5aj+CDLhNZeavL5Vc8yldW0Ze71D',
    'PW7Z5IPq6Pzg9Q5HX8wIZ8P18ejt5jJe1/Ni3x8HAQXMaHI61RB48B2xdMv0rd1UqLaADfDgO2IUJNE3ViG5HQE83TJc95Fz8+kd3VxLG+c6eg9X',
    'EmZhzIwtyKZEwpue5TROgzC1D8Pwox4kodZq2JIYRFJWaZQlMVsSxohd6nqWm44QHhoBBACqM0O4kBLomdECgAFtbbWw4o+t9I0Px9rDFSItfhAX',
    '2V1e/ahwH/bIS2bEygKUAAAAKLUv/QBIXQQAosofHYCnaQPI3dgiKxZJ3xu0m8joYhoHfKT/SwNFkzACCbdpqK4QXILbeZQBTXpzm4bqyNnEwSNx',
    'gCa9ATgUDHXFiD1eBK7TkmS+yWytL4yJhSFt3HwLFLPAfZ0PJsrCEi2x15ejx4ur6dz8NL1+cPOjkdQGryM352xDZ7x+h+kRAgIAcCEF6GxGAaJ3',
    'CxdNPbiSo5GGbA4KHKlHn/gXOlbIVBkigDxQd5gKAxAAAAAotS/9AEg5AAABAAAAAABhBfe2x33bUlwwo8zwGw3O+9uH8PxbR01RT/xxVpHEo60F',
    'dwEAACi1L/0ASHULAKbdUyNAqTYHeGi+rWyei4XpN9kdjTxKZ4opKUr6v5nBod6oKIoLAkYASgBIAPpJZI2lhdF6vhuOtcT6+qhYg1raxjay10+U',
    '49is3VPPs3vXJzz/iOCLEK6Hz8cWLcTren6sO0XfDcdi5D5loe/IBypKpwST9Fz0BrG5Abc9F30v+BTDJ7eNBc2eb22vX8vwWZEQcIR11JREwD33',
    '5G4L6VlskUKxx4sA7rnn0yyMXrKK5jgJ4KhtpMX4bC1yAQtyR89DvFTaBOJgKDxOwyzXL3bKQt+OD158MiqHXO/oHVjwJXQv5Nla5PKOPdZez+3B',
    '53ftQt+QO3oyKoy+3WORG6/nQd8cA5U3zONAzBDkLJsQDG9KrIPhYFggtYnn4YRKLAi1lgFy0lNIzTaGxkkMOQzEhV3qeu5NT0bljusdvY4no29F',
    'BFgcl6Fyj0UIg6p5Pb8BCQC2QCtAMKZ2339sIe5QxKCyUJ15w4VorLMZBUO1JryjFxYCxvddQWEYzBLOCkdCnn2RRlPfr2nrlBuEnAEAAA==',
  ].join(''),
  'base64',
)

test('The golden vector of an increment is written and read, also after its full backup', async () => {
  const base = lastChecksumOf(golden)
  const records = Buffer.from('01000000000061', 'hex')
  const buckets = [{ ...trailer.buckets[0], records: 0, largestValueBytes: 0, bytes: 7, deletions: 1 }]
  const chunks: Uint8Array[] = []
  const writer = await BackupWriter.begin(
    streamSink(async (bytes) => void chunks.push(bytes)),
    { ...header, base },
  )
  await (await (await writer.beginBucket(settings)).encode(records)).write()
  await writer.end({ ...trailer, buckets })
  const contentOf = (stream: Buffer) => framesOf(stream).map(([kind, bytes]) => `${kind} ${zstdDecompressSync(bytes)}`)
  assert.deepEqual(contentOf(Buffer.concat(chunks)), contentOf(goldenIncrement))
  assert.deepEqual(forge(framesOf(goldenIncrement), 4), goldenIncrement)
  assert.deepEqual((await read([goldenIncrement])).records, records)

  using full = await BackupReader.open(Readable.from([golden, goldenIncrement]), 'of the test')
  assert.equal((await full.end()).checksum, full.increment?.header.base)
  assert.partialDeepStrictEqual(await full.increment!.end(), { base, buckets, bytes: goldenIncrement.length })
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

test('A header that names the bucket of Redis database 0 gets a version that earlier readers refuse', async () => {
  for (const [more, version] of [
    [{}, 3],
    [{ base: 'ab'.repeat(32) }, 4],
    [{ redisBucket: 'db0' }, 5],
    [{ redisBucket: 'db0', base: 'ab'.repeat(32) }, 6],
    [{ settings: { etagBase: 1, cluster: null } }, 7],
    [{ settings: { etagBase: 1, cluster: null }, base: 'ab'.repeat(32) }, 8],
    [{ settings: { etagBase: 1, cluster: null }, redisBucket: 'db0' }, 9],
    [{ settings: { etagBase: 1, cluster: null }, redisBucket: 'db0', base: 'ab'.repeat(32) }, 10],
  ] as const) {
    const chunks: Uint8Array[] = []
    await BackupWriter.begin(
      streamSink(async (bytes) => void chunks.push(bytes)),
      { ...header, ...more },
    )
    using reader = await BackupReader.open(Readable.from(chunks), 'in memory')
    assert.deepEqual([Buffer.concat(chunks).readUInt32LE(8), reader.header], [version, { ...header, ...more }])
  }
})

test('A backup of another version is not called damaged, and an encrypted one gets advice', async () => {
  await assert.rejects(read([forge([], 2)]), { code: 'DIRECTORY_UNUSABLE', message: /has format 2/ })
  await assertRefused([Buffer.from('age-encryption.org/v1\n')], /If it is encrypted/)
})
