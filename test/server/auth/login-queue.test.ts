import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConnectionLimits } from '../../../src/config.ts'
import { LoginQueue, loginSourcesMax, type QueuedLogin, sourceOf } from '../../../src/server/auth/login-queue.ts'

let logins = 0
const login = (source: string, nameId = 'root'): QueuedLogin => ({ id: String(logins++), source, nameId })

test('the delay doubles with each failure of an address up to a limit, and is reset after a quiet time', () => {
  let nowMs = 0
  const queue = new LoginQueue(() => nowMs)
  const delays = Array.from({ length: 2000 }, () => queue.fail(login('a')))
  assert.deepEqual(delays.slice(0, 8), [50, 100, 200, 400, 800, 1600, 2000, 2000])
  assert.equal(delays.at(-1), ConnectionLimits.loginDelayMsMax)
  assert.equal(queue.fail(login('b')), ConnectionLimits.loginDelayMsMin)
  nowMs += ConnectionLimits.loginFailuresKeptMs + 1
  assert.equal(queue.fail(login('a')), ConnectionLimits.loginDelayMsMin)
})

test('a client that repeats one outdated secret keeps the shortest delay', () => {
  const queue = new LoginQueue(() => 0)
  const outdated = login('a')
  for (let count = 0; count < 10; count++) assert.equal(queue.fail(outdated), ConnectionLimits.loginDelayMsMin)
})

test('a full queue admits a login from another address, or for another name, and checks it first (slow)', () => {
  for (const honest of [login('b', 'root'), login('proxy', 'ann')]) {
    const queue = new LoginQueue(() => 0)
    for (let count = 0; count < ConnectionLimits.loginsWaitingMax; count++)
      assert.equal(queue.add(login('proxy')), undefined)
    const dropped = [queue.add(honest), ...Array.from({ length: 1000 }, () => queue.add(login('proxy')))]
    assert.ok(dropped.every((one) => one !== undefined && one !== honest))
    assert.equal(queue.length, ConnectionLimits.loginsWaitingMax)
    assert.equal(queue.takeFirst(), honest)
  }
})

test('addresses that have failed go after one that has not', () => {
  const queue = new LoginQueue(() => 0)
  for (let host = 0; host < 1000; host++) {
    queue.fail(login(`bot ${host}`))
    queue.add(login(`bot ${host}`))
  }
  const honest = login('a')
  queue.add(honest)
  assert.equal(queue.takeFirst(), honest)
})

test('an attempt expires after the longest wait', () => {
  let nowMs = 0
  const queue = new LoginQueue(() => nowMs)
  const first = login('a')
  queue.add(first)
  nowMs = ConnectionLimits.loginWaitMsMax - 1
  queue.add(login('b'))
  assert.equal(queue.takeExpired(), undefined)
  nowMs++
  assert.deepEqual([queue.takeExpired(), queue.takeExpired()], [first, undefined])
})

test('the table of failures forgets the oldest address when it is full', () => {
  const queue = new LoginQueue(() => 0)
  queue.fail(login('a'))
  for (let host = 0; host < loginSourcesMax; host++) queue.fail(login(`bot ${host}`))
  assert.equal(queue.delayMsOf('a'), ConnectionLimits.loginDelayMsMin)
})

test('a source is an IPv4 address or an IPv6 /64', () => {
  const cases = [
    ['10.0.0.1', '10.0.0.1'],
    ['::ffff:10.0.0.1', '10.0.0.1'],
    ['2001:db8:0:1:a:b:c:d', '2001:db8:0:1::/64'],
    ['2001:db8::1:0:0:0:9', '2001:db8:0:1::/64'],
    ['fe80::1%eth0.100', 'fe80:0:0:0::/64'],
    ['::1', '0:0:0:0::/64'],
    [undefined, ''],
  ] as const
  for (const [address, source] of cases) assert.deepEqual([sourceOf(address), sourceOf(source)], [source, source])
})
