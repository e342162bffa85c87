/**
 * Interrupts a start with another number of shards at every disk change and every catalog commit.
 * The next start must find all data.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { CatalogEdit } from '../../../src/env.ts'
import { type LogRow, NodeRecord } from '../../../src/node/data-directory/node-record.ts'
import { logDirectoryOf, reshard } from '../../../src/node/data-directory/reshard.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { ShardFixture } from '../../support/engine/shard-fixture.ts'
import { logSecret } from '../../support/engine/sim-store.ts'
import { testLog } from '../../support/event-log.ts'

const segmentBytes = 8192
const keys = Array.from({ length: 120 }, (_, index) => Buffer.from(`key ${index}`))
const valueFor = (key: Uint8Array): Buffer => Buffer.concat([key, Buffer.alloc(150, 7)])

/** A catalog whose process dies at one of its commits, before or after the commit is durable. */
class MortalCatalog extends SimCatalog {
  /** Number of commits that still succeed. The next one ends the process without a callback. */
  left = Number.POSITIVE_INFINITY
  holds = false

  override commit(edits: readonly CatalogEdit[], done: Parameters<SimCatalog['commit']>[1]): void {
    if (this.left-- > 0) return super.commit(edits, done)
    if (this.holds) super.commit(edits, () => {})
    throw new Error('The process ends at a commit')
  }
}

class Node {
  readonly disk = new SimDisk()
  readonly clock = new SimClock()
  readonly catalog = new MortalCatalog()
  readonly record = new NodeRecord(this.catalog)

  open({ generation, shards }: LogRow): ShardFixture {
    const logDirectory = (shard: number): string => logDirectoryOf(generation, shard)
    return new ShardFixture({ disk: this.disk, clock: this.clock, shards, segmentBytes, logDirectory }).open()
  }

  /** Redistributes the log, as a start does before any shard runs. */
  deal(shards: number): Promise<LogRow> {
    const { disk, catalog, record } = this
    return reshard({
      disk,
      catalog,
      record,
      present: record.log!,
      shards,
      segmentBytes,
      salvage: false,
      logger: testLog(),
    })
  }

  check(row: LogRow, where: string): void {
    const fixture = this.open(row)
    for (const key of keys) {
      const [value] = fixture.get(key).values
      assert.deepEqual(value === undefined ? undefined : Buffer.from(value.value), valueFor(key), `${key} ${where}`)
    }
    assert.equal(fixture.get(Buffer.from('deleted')).values.length, 0, where)
    fixture.close()
  }
}

test('Another number of shards: a crash at any disk change or commit loses nothing (slow)', async () => {
  const node = new Node()
  const { disk, catalog, record } = node
  for (const path of ['log', 'log/1']) disk.makeDirectoryNow(path)
  const first: LogRow = { generation: 1, shards: 3, segmentBytes, secret: logSecret, retired: [] }
  await record.putLog(first)
  const fixture = node.open(first)
  for (const key of keys) fixture.put(key, valueFor(key))
  fixture.put(Buffer.from('deleted'), Buffer.from('x'))
  fixture.delete(Buffer.from('deleted'))
  fixture.close()
  const [files, rows] = [disk.snapshot(), catalog.snapshot()]
  const random = new SeededRandom('reshard')
  const begin = (): void => {
    disk.restore(files)
    catalog.restore(rows)
  }

  const changesBefore = disk.changesTotal
  const commitsBefore = catalog.commits
  assert.equal((await node.deal(2)).shards, 2)
  const changes = disk.changesTotal - changesBefore
  const commits = catalog.commits - commitsBefore
  assert.ok(changes > 30 && commits === 2, `${changes} changes, ${commits} commits`)

  for (let change = 1; change <= changes; change++) {
    begin()
    disk.crashAtChange(change)
    await assert.rejects(node.deal(2), `Change ${change} ends it`)
    if (change % 2 === 0) disk.crash(random)
    else disk.kill(random)
    node.check(await node.deal(2), `after change ${change}`)
  }
  for (let commit = 0; commit < commits; commit++) {
    for (const holds of [false, true]) {
      begin()
      Object.assign(catalog, { left: commit, holds })
      await assert.rejects(node.deal(2))
      catalog.left = Number.POSITIVE_INFINITY
      disk.crash(random)
      node.check(await node.deal(2), `after commit ${commit}${holds ? ', which holds' : ''}`)
    }
  }
})
