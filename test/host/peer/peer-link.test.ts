import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { MemoryBudget } from '../../../src/host/peer/memory-budget.ts'
import type { PeerContext } from '../../../src/host/peer/peer-context.ts'
import { PeerCounters } from '../../../src/host/peer/peer-counters.ts'
import { PeerLink } from '../../../src/host/peer/peer-link.ts'

/** A socket that never connects. Everything written to it is lost. */
class LostSocket extends EventEmitter {
  isDestroyed = false
  setNoDelay(): void {}
  destroy(): void {
    this.isDestroyed = true
    queueMicrotask(() => this.emit('close'))
  }
}

test('PeerLink redials when the peer is heard again after a cut, and keeps queued messages', async () => {
  let nowMs = 1000
  const dialed: LostSocket[] = []
  const returned: Uint8Array[] = []
  const context: Partial<PeerContext> = {
    nowMs: () => nowMs,
    random: new SeededRandom('dial'),
    counters: new PeerCounters(),
    sendRoom: new MemoryBudget(1 << 20),
    receiveRoom: new MemoryBudget(1 << 20),
    dial: () => {
      const socket = new LostSocket()
      dialed.push(socket)
      return socket as unknown as Socket
    },
    returned: (_, message) => returned.push(message),
    lost: () => {},
  }
  const link = new PeerLink(context as PeerContext, '10.0.0.2:7071', 'bulk')
  assert.ok(link.send(Uint8Array.of(1)))
  nowMs += Limits.peerRedialMs
  link.heard()
  assert.equal(dialed.length, 1, 'No second connection is opened while the first is pending')
  nowMs += 1
  link.heard()
  await new Promise((resolve) => setImmediate(resolve))
  assert.deepEqual(
    dialed.map(({ isDestroyed }) => isDestroyed),
    [true, false],
  )
  assert.deepEqual(returned, [])
  assert.ok(link.queueBytes > 0)
})
