/**
 * Crashes shard workers of an embedded store. The store recovers, or fails permanently with an
 * error. It loses no acknowledged write.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { TestProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { Witness } from '../../support/witness.ts'
import { faultEnvironment, giveOrder } from '../faults.ts'

type Line = {
  readonly log?: string
  readonly key?: string
  readonly value?: string
  readonly acknowledged?: boolean
  readonly code?: string
  readonly outcome?: string
  readonly readCode?: string
}

test('An embedded store survives two disk errors and fails with WORKERS_FAILED on the third (nightly)', {
  timeout: 240_000,
}, async (t) => {
  const root = temporaryDirectory(t)
  const data = join(root, 'data')
  const orders = join(root, 'orders')
  const witness = new Witness()
  const codes = new Map<string, number>()
  const logs: string[] = []
  let readCode: string | undefined
  const take = (line: Line): void => {
    if (line.log !== undefined) logs.push(line.log)
    if (line.readCode !== undefined) readCode = line.readCode
    if (line.key === undefined) return
    if (line.acknowledged) return witness.acknowledged(line.key, line.value)
    codes.set(line.code!, (codes.get(line.code!) ?? 0) + 1)
    if (line.outcome !== 'none') witness.unknown(line.key, line.value)
  }
  const command = [process.execPath, join(import.meta.dirname, 'embedded-writer.ts'), data]
  await using writer = new TestProcess(command, { env: faultEnvironment({ data, orders }) })
  createInterface({ input: writer.child.stdout! }).on('line', (line) => take(JSON.parse(line) as Line))
  for (let crash = 1; crash <= 3; crash++) {
    // The 50 keys are in both shards, so 100 acknowledged writes in a row prove that both serve.
    const before = witness.acknowledgedWrites
    await until('writes go on', () => witness.acknowledgedWrites > before + 100, writer.waiting())
    await giveOrder(orders, crash % 2, 'fail fdatasync EIO')
  }
  assert.equal((await writer.end()).code, 0, 'A failed store must not keep the process alive')
  assert.equal(logs.filter((line) => /^Shard \d crashed: .*EIO/.test(line)).length, 3)
  for (const code of codes.keys()) assert.match(code, /^(DISK_FAILED|SHARD_UNAVAILABLE|WORKERS_FAILED)$/)
  assert.equal(codes.get('WORKERS_FAILED'), 1)
  assert.equal(readCode, 'WORKERS_FAILED')
  const again = await open({ dir: data, shards: 2, memoryBytes: 160 * 1024 * 1024 })
  for (const key of witness.keys) {
    const value = again.getSync(key)
    assert.equal(witness.verify(key, value === undefined ? undefined : Buffer.from(value).toString()), undefined)
  }
  assert.ok(witness.acknowledgedWrites > 300)
  await again.close()
})
