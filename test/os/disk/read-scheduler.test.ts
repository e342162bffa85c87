import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as iterationEnd } from 'node:timers/promises'
import { ReadScheduler, type ScheduledRead } from '../../../src/os/disk/read-scheduler.ts'

class Device {
  nowMs = 0
  inline = 0
  finished = 0
  readonly onPool: (() => void)[] = []
  readonly #scheduler = new ReadScheduler(() => this.nowMs)

  add(durationMs = 0.05, bytes = 2048): void {
    const read: ScheduledRead = {
      bytes,
      runInline: () => {
        this.inline++
        this.nowMs += durationMs
      },
      runOnPool: (ended) => this.onPool.push(() => ended(read)),
      finish: () => this.finished++,
    }
    this.#scheduler.add(read)
  }

  endPoolReads(): void {
    for (const end of this.onPool.splice(0)) end()
  }

  /** Reads one block at a time. Returns the share of the time for which the thread was blocked. */
  async readSerially(count: number, durationMs: number): Promise<number> {
    const { nowMs, inline } = this
    for (let read = 0; read < count; read++) {
      this.add(durationMs)
      await iterationEnd()
      if (this.onPool.length > 0) this.nowMs += durationMs
      this.endPoolReads()
    }
    return ((this.inline - inline) * durationMs) / (this.nowMs - nowMs)
  }
}

test('ReadScheduler runs a single small read inline, and all others on the pool', async () => {
  const device = new Device()
  device.add()
  assert.equal(device.finished, 0)
  await iterationEnd()
  assert.deepEqual([device.inline, device.finished], [1, 1])
  for (let read = 0; read < 18; read++) device.add()
  assert.equal(device.onPool.length, 16, 'A full group starts at once')
  await iterationEnd()
  assert.equal(device.onPool.length, 18)
  device.endPoolReads()
  device.add(0.05, 1024 * 1024)
  await iterationEnd()
  device.endPoolReads()
  assert.deepEqual([device.inline, device.finished], [1, 20])
})

test('ReadScheduler does not block the thread while a read hangs on the pool', async () => {
  const device = new Device()
  device.add()
  device.add()
  await iterationEnd()
  device.nowMs += 60_000
  device.add()
  await iterationEnd()
  assert.deepEqual([device.inline, device.onPool.length], [0, 3])
})

test('ReadScheduler rarely blocks the thread on a slow device, and notices when it is fast again', async () => {
  for (const durationMs of [0.5, 5, 500]) {
    const device = new Device()
    await device.readSerially(100, durationMs)
    const blocked = await device.readSerially(1000, durationMs)
    assert.ok(blocked < 0.05, `Reads of ${durationMs} ms block the thread for ${blocked} of the time`)
    device.nowMs += 60_000
    assert.ok((await device.readSerially(100, 0.1)) > 0.99)
  }
})

test('ReadScheduler tolerates a rare stall of a fast device', async () => {
  const device = new Device()
  for (let round = 0; round < 5; round++) {
    await device.readSerially(1, 10)
    await device.readSerially(300, 0.05)
  }
  assert.equal(device.inline, device.finished)
})
