import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { ScanPage, ScanRequest } from '../../../src/buckets/router/scan.ts'
import { PageScan } from '../../../src/buckets/router/scan.ts'
import { ExportCounts, lineSink, streamSink } from '../../../src/cli/data/exporter.ts'
import { exportRows, type ScanSegment } from '../../../src/cli/data/scanner.ts'
import type { TransactionResponse } from '../../../src/model/requests.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { bucketOf, ShardFixture } from '../../support/engine/shard-fixture.ts'
import { scanRequestOf, textsOfRows } from '../../support/rows.ts'

const bucket = bucketOf({ consistency: 'strong' })

/** A node with a strong bucket, and what that should hold. */
class Bank {
  readonly clock = new SimClock()
  readonly fixture = new ShardFixture({
    disk: new SimDisk(),
    clock: this.clock,
    segmentBytes: 1 << 20,
    segments: 16,
  }).open()
  readonly content = new Map<string, string>()

  /** Runs a transaction. Undefined deletes a key. */
  change(...changes: (readonly [string, string | undefined])[]): void {
    const operations = changes.map(([key, value]) =>
      value === undefined
        ? ({ op: 'delete', key: toBytes(key) } as const)
        : ({ op: 'put', key: toBytes(key), value: toBytes(value) } as const),
    )
    const { fixture } = this
    assert.ifError(
      fixture.wait<TransactionResponse>((done) => fixture.router.transact(bucket, operations, {}, done)).error,
    )
    for (const [key, value] of changes) value === undefined ? this.content.delete(key) : this.content.set(key, value)
  }

  page(prefix: string, options: Partial<ScanRequest> = {}): ScanPage {
    const request = scanRequestOf(prefix, { limit: 3, ...options })
    const { error, response } = this.fixture.wait<ScanPage>((done) => this.fixture.router.scan(bucket, request, done))
    if (error !== undefined) throw error
    return response!
  }

  /** Calls `between` after each page. */
  list(prefix: string, between: () => void): [string, string][] {
    const listed: [string, string][] = []
    for (let page = this.page(prefix); ; page = this.page(prefix, { cursor: page.next })) {
      listed.push(...textsOfRows(page.rows))
      if (page.next.partitions.length === 0) return listed
      between()
    }
  }
}

test('A scan of whole transactions shows none that runs between its pages (slow)', () => {
  const random = new SeededRandom('whole transactions')
  const bank = new Bank()
  const keyOf = (): string => `{a}${random.below(3)}${random.below(10)}`
  const transact = (): void =>
    bank.change([keyOf(), `${random.u32()}`], [`${keyOf()}x`, 'x'], [keyOf(), undefined], [`${keyOf()}x`, undefined])
  for (let round = 0; round < 20; round++) {
    for (let count = 0; count < 10; count++) transact()
    const prefix = round % 2 === 0 ? '{a}' : '{a}1'
    const expected = [...bank.content].filter(([key]) => key.startsWith(prefix)).sort(([a], [b]) => (a < b ? -1 : 1))
    assert.deepEqual(bank.list(prefix, transact), expected)
  }
})

test('A scan of whole transactions covers all partitions, and large replaced values (slow)', () => {
  const bank = new Bank()
  for (let index = 0; index < 100; index++) bank.change([`key ${index}`, 'v'])
  const large = Array.from({ length: 12 }, (_, index) => `{a}z${index}`)
  for (const key of large) bank.change([key, 'x'.repeat(50_000)])
  for (let index = 0; index < 10; index++) bank.change([`{a}${index}`, 'v'])
  assert.deepEqual(new Map(bank.list('', () => {})), bank.content)
  const expected = [...bank.content.keys()].filter((key) => key.startsWith('{a}')).sort()
  const listed = bank.list('{a}', () => bank.change(...large.map((key) => [key, undefined] as const)))
  assert.deepEqual(
    listed.map(([key]) => key),
    expected,
  )
})

test('An export lists a partition again after its undo log was lost, and gives up after some attempts', async () => {
  const bank = new Bank()
  for (let index = 0; index < 9; index++) bank.change([`{a}${index}`, '0'])
  const exported = async (losses: number): Promise<string[]> => {
    let text = ''
    const sink = streamSink(async (bytes) => {
      text += textOf(bytes)
    })
    const fetch: ScanSegment['fetch'] = async (cursor) => {
      const page = bank.page('{a}', { cursor })
      if (losses-- > 0) {
        bank.change(['{a}0', '1'], ['{a}8', '1'])
        bank.clock.advance(61_000)
        bank.fixture.tick()
      }
      return { ...page, next: page.next.partitions.length > 0 ? page.next : undefined, isStrong: true }
    }
    const { partitions } = scanRequestOf('{a}').cursor
    await exportRows({ segments: [{ partitions, fetch }], concurrency: 1 }, lineSink(sink), new ExportCounts())
    return text
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line).value)
  }
  assert.deepEqual(await exported(1), [...'100000001'])
  await assert.rejects(exported(100), { code: 'LIST_INTERRUPTED', message: /Run the command again$/ })
})

test('A bug in a later part of a scan of whole transactions fails only that scan', (context) => {
  const bank = new Bank()
  bank.change(['{a}1', 'v'])
  const broken = context.mock.method(PageScan.prototype, 'run', () => {
    throw new TypeError('a bug')
  })
  assert.throws(() => bank.page('{a}'), { code: 'INTERNAL', outcome: 'none' })
  broken.mock.restore()
  assert.equal(textsOfRows(bank.page('{a}').rows).length, 1)
})
