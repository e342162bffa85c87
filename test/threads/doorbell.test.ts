/** Doorbells over real message ports, with both ends on one thread. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { AssertionError } from '../../src/base/assert.ts'
import type { ThreadId } from '../../src/base/ids.ts'
import { createBellPorts, Doorbell } from '../../src/threads/doorbell.ts'
import { within } from '../support/wait.ts'

const here = 0 as ThreadId
const there = 3 as ThreadId

/** Returns a connected pair, and a function that awaits the next wake of the second. */
function pairOf(): { ringer: Doorbell; sleeper: Doorbell; nextWake: () => Promise<void> } {
  const [ringerPort, sleeperPort] = createBellPorts()
  const ringer = new Doorbell()
  const sleeper = new Doorbell()
  let resolve: () => void = () => {}
  ringer.onWake(() => {})
  sleeper.onWake(() => resolve())
  ringer.connect(there, ringerPort)
  sleeper.connect(here, sleeperPort)
  const nextWake = (): Promise<void> =>
    new Promise((done) => {
      resolve = done
    })
  return { ringer, sleeper, nextWake }
}

test('Doorbell.ring() wakes the other side, and both sides count it', async () => {
  const { ringer, sleeper, nextWake } = pairOf()
  for (let count = 1; count <= 3; count++) {
    ringer.ring(there)
    await nextWake()
    assert.equal(ringer.bellsRung, count)
    assert.equal(sleeper.bellsHeard, count)
  }
  assert.equal(ringer.bellsHeard, 0)
  ringer[Symbol.dispose]()
  sleeper[Symbol.dispose]()
})

test('Doorbell.ring() does nothing for a thread that is not connected', async () => {
  const { ringer, sleeper } = pairOf()
  ringer.ring(7 as ThreadId)
  ringer.disconnect(there)
  ringer.disconnect(there)
  ringer.ring(there)
  assert.equal(ringer.bellsRung, 0)
  sleeper[Symbol.dispose]()
})

test('Doorbell.connect() replaces and closes the port of an earlier incarnation', async () => {
  const { ringer, sleeper, nextWake } = pairOf()
  const [oldPort, oldPeer] = createBellPorts()
  sleeper.connect(1 as ThreadId, oldPort)
  const isClosed = once(oldPeer, 'close')
  const [newPort, newPeer] = createBellPorts()
  sleeper.connect(1 as ThreadId, newPort)
  await within('the old port is closed', isClosed)
  const woken = nextWake()
  newPeer.postMessage(0)
  await woken
  assert.equal(sleeper.bellsHeard, 1)
  ringer[Symbol.dispose]()
  sleeper[Symbol.dispose]()
})

test('Doorbell requires exactly one callback, set before connect()', () => {
  const bell = new Doorbell()
  const [port, peer] = createBellPorts()
  assert.throws(() => bell.connect(here, port), AssertionError)
  bell.onWake(() => {})
  assert.throws(() => bell.onWake(() => {}), AssertionError)
  port.close()
  peer.close()
})

test('Doorbell.unref() lets a connected thread exit, without it the thread stays alive', async () => {
  const source = `
    import { Doorbell, createBellPorts } from '${new URL('../../src/threads/doorbell.ts', import.meta.url).href}'
    import { workerData, parentPort } from 'node:worker_threads'
    const bell = new Doorbell()
    const [port, peer] = createBellPorts()
    bell.onWake(() => {})
    if (workerData === 'before') bell.unref()
    bell.connect(0, port)
    peer.unref()
    if (workerData === 'after') bell.unref()
    parentPort.postMessage('connected')
  `
  const run = (when: string): Worker =>
    new Worker(new URL(`data:text/javascript,${encodeURIComponent(source)}`), { workerData: when })
  for (const when of ['before', 'after']) await within(`a thread ends: ${when}`, once(run(when), 'exit'))
  const worker = run('never')
  let hasEnded = false
  worker.once('exit', () => {
    hasEnded = true
  })
  await within('the thread is connected', once(worker, 'message'))
  // An idle thread would exit before another thread has started and exited.
  await within('another thread ends', once(run('before'), 'exit'))
  assert.equal(hasEnded, false)
  await worker.terminate()
})
