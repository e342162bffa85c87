import assert from 'node:assert/strict'
import { Socket } from 'node:net'
import { test } from 'node:test'
import { ConnectionLimits } from '../../src/config.ts'
import { Admission } from '../../src/server/admission.ts'
import { serverLimitsOf } from '../../src/server/services.ts'

const defaults = serverLimitsOf({ memoryBytes: 2 ** 30, shards: 1, valueBytesMax: 1000 })
const limits = { ...defaults, bufferBytesMax: 1_000_000, loginMs: 1000 }

function setUp(connectionsMax = limits.connectionsMax, descriptorsMax = Number.POSITIVE_INFINITY) {
  const clock = { nowMs: 0, monotonicMs: () => clock.nowMs }
  const admission = new Admission({ clock, limits: { ...limits, connectionsMax }, descriptorsMax })
  const open = () => {
    const socket = new Socket()
    return { socket, permit: admission.admit(socket, false, () => {})! }
  }
  return { clock, admission, open }
}

test('Connections without a login share one budget, and the oldest make way', () => {
  const { admission, open } = setUp()
  const user = open()
  user.permit.logIn('ann')
  const flood = Array.from({ length: 3000 }, open)
  const kept = flood.filter(({ socket }) => !socket.destroyed)
  assert.ok(
    admission.unauthenticated.bytes <= ConnectionLimits.unauthenticatedBytesMax &&
      kept.length > 1000 &&
      kept.length < flood.length,
  )
  assert.ok(kept[0] === flood.at(-kept.length) && !user.socket.destroyed)
  for (const { permit } of flood) permit.release()
  assert.deepEqual([admission.unauthenticated.bytes, admission.unauthenticated.count], [0, 0])
})

test('A flood of large connections closes no small one, and a flood of small ones no new large one (slow)', () => {
  for (const [ownBytes, floodBytes] of [
    [0, 65_536],
    [65_536, 0],
  ] as const) {
    const { admission, open } = setUp()
    const openWith = (bytes: number) => {
      const opened = open()
      opened.permit.countRequest()
      opened.permit.setBuffered(bytes, bytes > 0)
      return opened
    }
    for (let count = 0; count < 2500; count++) openWith(floodBytes)
    const honest = openWith(ownBytes)
    for (let count = 0; count < 1000; count++) openWith(floodBytes)
    assert.ok(!honest.socket.destroyed && admission.unauthenticated.bytes <= ConnectionLimits.unauthenticatedBytesMax)
  }
})

test('The time for a login runs from the start of a connection, and again after a logout', () => {
  const { clock, open } = setUp()
  const [stranger, user] = [open(), open()]
  user.permit.logIn('ann')
  const closedAt = (nowMs: number): boolean[] => {
    clock.nowMs = nowMs
    for (const { permit } of [stranger, user]) permit.tick(nowMs)
    return [stranger.socket.destroyed, user.socket.destroyed]
  }
  assert.deepEqual(closedAt(999), [false, false])
  stranger.permit.logOut()
  assert.deepEqual(closedAt(1000), [true, false])
  user.permit.logOut()
  assert.deepEqual(closedAt(1999), [true, false])
  assert.deepEqual(closedAt(2000), [true, true])
})

test('One user cannot take all connections or all descriptors', () => {
  for (const { open } of [setUp(100), setUp(10_000, 100)]) {
    const accepted = Array.from({ length: 200 }, () => open().permit.logIn('mallory')).filter(Boolean)
    assert.equal(accepted.length, 75)
    assert.ok(open().permit.logIn('alice'))
  }
})

test('A full thread refuses a connection only if all others have logged in', () => {
  const { admission, open } = setUp(2)
  const [stranger, user] = [open(), open()]
  user.permit.logIn('')
  open().permit.logIn('')
  assert.deepEqual([stranger.socket.destroyed, user.socket.destroyed], [true, false])
  assert.equal(admission.admit(new Socket(), false, assert.fail), undefined)
})

test('Connections beyond the buffers of their user are closed, and those of others are not', () => {
  const { admission, open } = setUp()
  const isClosed = (user: string): boolean => {
    const { socket, permit } = open()
    permit.logIn(user)
    permit.setBuffered(50_000, false)
    return socket.destroyed
  }
  assert.equal(Array.from({ length: 100 }, () => isClosed('mallory')).indexOf(true), 15)
  assert.deepEqual([isClosed('alice'), isClosed('alice'), admission.buffers.used], [false, false, 850_000])
})
