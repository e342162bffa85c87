import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { FrameKind } from '../../../src/cli/backup/backup-format.ts'
import { BackupWriter } from '../../../src/cli/backup/backup-writer.ts'
import { streamSink } from '../../../src/cli/data/exporter.ts'
import { rowsPageBytes, visitRows, writeRow } from '../../../src/cluster/bulk/rows.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { seeds } from '../../tier.ts'
import { succeed, sunwise } from '../run-command.ts'
import { flipBit, raiseFormat } from './backup-files.ts'
import { startJob } from './backup-job.ts'
import { partsOf } from './backup-parts.ts'
import { settings, startMember } from './fake-member.ts'

function pageOf(values: Record<string, Uint8Array>): Uint8Array {
  const page = new ByteWriter()
  for (const [key, value] of Object.entries(values))
    writeRow(page, Buffer.from(key), [{ value, contentType: 'a/b', expiresAtMs: undefined }])
  return page.written
}

/** Returns a backup with these pages in each bucket. */
async function backupOf(content: Record<string, Uint8Array[]>): Promise<Buffer> {
  const chunks: Uint8Array[] = []
  const buckets = Object.entries(content).map(([name, pages]) => {
    let records = 0
    for (const page of pages) visitRows(page, () => records++)
    const sizes = { records, largestValueBytes: 0, bytes: Buffer.concat(pages).length }
    return { settings: { ...settings, name, valueBytesMax: null }, read: 'all', isStale: false, ...sizes } as const
  })
  const header = { createdMs: 1, storeId: 'c1', replicationFactor: 3, hasUsers: false }
  const sink = streamSink(async (bytes) => void chunks.push(bytes))
  const writer = await BackupWriter.begin(sink, { ...header, buckets: buckets.map(({ settings }) => settings) })
  for (const { settings } of buckets) {
    const rows = await writer.beginBucket(settings)
    for (const page of content[settings.name]!) await (await rows.encode(page)).write()
  }
  await writer.end({ buckets, users: [], tokens: [] })
  return Buffer.concat(chunks)
}

/** `salvage` restores some bytes into an empty store, and also returns its keys, as "BUCKET KEY". */
async function startTarget(t: TestContext) {
  const target = await startMember(0)
  target.valueBytesMax = 4 * rowsPageBytes
  const file = join(temporaryDirectory(t), 'backup')
  const salvage = async (bytes: Uint8Array) => {
    writeFileSync(file, bytes)
    for (const bucket of target.buckets.values()) bucket.clear()
    const outcome = await sunwise(`backup restore ${file} --salvage --no-users`, '', target.env)
    const keys = [...target.buckets].flatMap(([name, bucket]) => [...bucket.keys()].map((key) => `${name} ${key}`))
    return { ...outcome, keys: keys.sort() }
  }
  return Object.assign(target, { salvage })
}

test('After any damage, salvage writes the intact frames into their buckets, and never hides a loss (slow)', async (t) => {
  await using target = await startTarget(t)
  for (const seed of seeds(300)) {
    const random = new SeededRandom(`salvage ${seed}`)
    const pagesOf = (name: string) =>
      Array.from({ length: random.below(4) }, (_, at) => pageOf({ [`${name}${at}`]: Buffer.alloc(9, at) }))
    const whole = await backupOf(Object.fromEntries(['a', 'b', 'c', 'd'].map((name) => [name, pagesOf(name)])))
    let bytes = Buffer.from(whole)
    const kind = ['flip', 'flip', 'zeros', 'cut', 'several'][seed % 5]
    for (let left = kind === 'several' ? 4 : 1; left > 0; left--) {
      const at = random.below(bytes.length)
      if (kind === 'zeros') bytes.fill(0, at, Math.min(bytes.length, at + random.below(400)))
      else if (kind === 'cut') bytes = bytes.subarray(0, at)
      else bytes[at]! ^= 1 << random.below(8)
    }
    const [all, intact] = [[] as string[], [] as string[]]
    let start = 0
    for (const part of partsOf(whole)) {
      // A frame is checked together with the checksum before it.
      const [from, to] = [start - 32, start + part.length]
      if (part[0] === FrameKind.rows && part.length > 4)
        visitRows(zstdDecompressSync(part.subarray(5, -32)), ({ key }) => {
          const name = `${String.fromCharCode(key[0]!)} ${Buffer.from(key)}`
          all.push(name)
          if (whole.subarray(from, to).equals(bytes.subarray(from, to))) intact.push(name)
        })
      start = to
    }
    const { code, errors, keys } = await target.salvage(bytes)
    const when = `seed ${seed}, ${kind}: ${errors}`
    assert.deepEqual(
      keys.filter((key) => !all.includes(key)),
      [],
      when,
    )
    // Only several losses can leave the bucket of a frame in doubt.
    if (kind !== 'several')
      assert.deepEqual(
        intact.filter((key) => !keys.includes(key)),
        [],
        when,
      )
    if (kind === 'flip') assert.ok(keys.length >= all.length - 1, when)
    assert.ok(code !== 0 || keys.length === all.length, when)
    for (const key of all.filter((key) => !keys.includes(key)))
      assert.match(
        errors,
        new RegExp(`lost: .*(buckets?:? (., )*${key[0]}\\b|any bucket)|nothing of it is intact`),
        when,
      )
  }
})

test('Salvage takes no value for rows or frames (slow)', async (t) => {
  await using target = await startTarget(t)
  const last = pageOf({ last: Buffer.of(1) })
  const inner = await backupOf({ default: [pageOf({ inner: randomBytes(3000) })] })
  // The second frame of this row begins with bytes that are a whole row.
  const head = pageOf({ large: Buffer.alloc(0) }).length
  const large = Buffer.concat([Buffer.alloc(rowsPageBytes - head), pageOf({ inner: Buffer.of(1) }), Buffer.of(7)])
  for (const value of [Buffer.concat([randomBytes(50_000), inner, randomBytes(50_000)]), large]) {
    const bytes = await backupOf({ default: [pageOf({ large: value }), last] })
    assert.deepEqual((await target.salvage(bytes)).keys, ['default large', 'default last'])
    const start = Buffer.concat(partsOf(bytes).slice(0, 3)).length
    const { code, errors, keys } = await target.salvage(bytes.fill(0, start, start + 8))
    assert.deepEqual([code, keys], [1, ['default last']])
    assert.match(errors, /lost: 1 of the 2 keys of bucket default/)
  }
})

test('Salvage joins an increment with what is left of its full backup, and leaves the store usable (slow)', async (t) => {
  await using job = await startJob(t)
  await using target = await startTarget(t)
  await job.create('--incremental')
  job.change(3)
  job.values.delete('k9')
  await job.create('--incremental')
  const restore = (flags: string) => {
    target.values.clear()
    return sunwise(`backup restore ${job.directory}${flags}`, '', target.env)
  }
  const [full, increment] = [readFileSync(job.fileOf(1)), readFileSync(job.fileOf(2))]
  assert.deepEqual([(await restore(' --salvage')).code, target.values.size], [0, 49])
  const joined = Buffer.concat([full, increment])
  assert.deepEqual([(await target.salvage(joined)).code, target.values.size], [0, 49])
  assert.match((await target.salvage(joined.fill(0, full.length, full.length + 60))).errors, /lost: .*an increment/)

  for (const [damage, fewest] of [
    [() => flipBit(job.fileOf(1)), 40],
    [() => flipBit(job.fileOf(1), 60), 40],
    [() => writeFileSync(job.fileOf(1), full.subarray(0, 30_000)), 20],
    [() => rmSync(job.fileOf(1)), 3],
  ] as const) {
    damage()
    assert.match((await restore('')).errors, /nothing was restored.*--salvage/)
    const { code, errors } = await restore(' --salvage')
    assert.equal(code, 1)
    assert.match(errors, /^lost: .*full backup.*WITH LOSSES/ms)
    assert.ok(target.values.size >= fewest && target.values.has('k0'), errors)
    for (const [key, values] of target.values) assert.deepEqual(values[0]!.value, job.values.get(key)?.[0]?.value, key)
    await succeed('backup create -', '', target.env)
  }
})

test('Salvage refuses a pipe, a later format, another kind of file and a wrong pair (slow)', async (t) => {
  await using job = await startJob(t)
  await using target = await startTarget(t)
  for (const flags of ['', '--full', '--incremental']) await job.create(flags)
  const errorsOf = async (words: string) => (await sunwise(`backup restore ${words} --salvage`, '', target.env)).errors
  assert.match(await errorsOf('-'), /cannot read a pipe/)
  assert.match(await errorsOf(import.meta.filename), /nothing of it is intact/)
  assert.match(await errorsOf(job.fileOf(3)), /only an increment/)
  assert.match(await errorsOf(`${job.fileOf(1)} --increment ${job.fileOf(3)}`), /does not build on/)
  raiseFormat(job.fileOf(1))
  assert.match(await errorsOf(`${job.directory} --number 1`), /has format 99/)
  assert.equal(target.values.size, 0)
})
