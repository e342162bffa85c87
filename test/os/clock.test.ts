import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as passMs } from 'node:timers/promises'
import { HostClock } from '../../src/os/clock.ts'
import { HostRandom } from '../../src/os/random.ts'
import { clockSuite } from '../conformance/clock-suite.ts'
import { randomSuite } from '../conformance/random-suite.ts'

clockSuite('HostClock', () => ({
  clock: new HostClock(),
  // The real clock needs a real wait, the only one in the suite.
  pass: async () => {
    await passMs(25)
  },
}))

randomSuite('HostRandom', () => new HostRandom())

test("HostClock: epochMs() is the system's time", () => {
  const before = Date.now()
  const now = new HostClock().epochMs()
  assert.ok(now >= before && now <= Date.now())
})
