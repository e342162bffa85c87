import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AssertionError } from '../../../src/base/assert.ts'
import { SunwiseError } from '../../../src/base/errors.ts'
import { RecordComparison } from '../../../src/cluster/coordinator/record-comparison.ts'
import { bitOf, positionsMax } from '../../../src/cluster/masks.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { KeyRecord } from '../../../src/engine/frames/key-record.ts'
import { digestBytes, RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { DigestSum } from '../../../src/model/versions/digest.ts'
import { DotBounds } from '../../../src/model/versions/dot-bounds.ts'
import { actors, recordOfWrite } from './sample-records.ts'

const [a, b, c] = [0, 1, 2]
const { hasDigest, digestOnly } = RequestFlag

/** The bounds of a replica that has seen the writes up to `counter`, and may have that one. */
function boundsOf(counter: number): DotBounds {
  const bounds = new DotBounds()
  bounds.addActor(1, 1, counter)
  bounds.include(1, 1, counter)
  return bounds
}

const recordResponse = (counter: number) =>
  new ResponseFrame().createWith(0, recordOfWrite(counter)).setBounds(boundsOf(counter))
const boundsResponse = (counter: number) => new ResponseFrame().create(0, 0).setBounds(boundsOf(counter))
const sameResponse = () => new ResponseFrame().create(ResponseFlag.same, 0)

function digestOf(counter: number): [number, number] {
  const [record, sum] = [new KeyRecord(), new DigestSum()]
  record.loadBody(recordResponse(counter))
  record.readDigest(sum, false)
  return [sum.low | 0, sum.high | 0]
}

const digestResponse = (counter: number) => new ResponseFrame().createDigest(0, ...digestOf(counter))

/** A comparison whose request has the digest and the bounds of write 1. */
function started(usesDigests = true) {
  const request = new RequestFrame().create(FrameKind.read, 1, Uint8Array.of(7), digestBytes)
  request.flags = RequestFlag.byDots
  request.setDigest(...digestOf(1))
  request.setBounds(boundsOf(1))
  const comparison = new RecordComparison({ request, scratch: new KeyRecord(actors), usesDigests })
  /** Returns the flag of the request. */
  const ask = (position: number, companions = 0): number => {
    comparison.ask(position, companions)
    return request.flags & (hasDigest | digestOnly)
  }
  return { request, comparison, ask }
}

/** Asks A for its record and B for its digest, and receives both. */
function afterFirstCall(ofA: ResponseFrame, ofB: ResponseFrame) {
  const read = started()
  assert.deepEqual([read.ask(a, 0b01), read.ask(b, 0b11)], [0, digestOnly])
  assert.deepEqual([read.comparison.receive(a, ofA), read.comparison.receive(b, ofB)], [undefined, undefined])
  return read
}

const states = ['unknown', 'asked', 'held', 'matched', 'digested', 'bounded'] as const
type State = (typeof states)[number]

const statesAt = (comparison: RecordComparison, position: number): State[] =>
  states.filter(
    (state) => (state === 'unknown' ? ~(comparison.asked | comparison.responded) : comparison[state]) & bitOf(position),
  )

test('RecordComparison: in every state, a transition moves only its replica, or throws and moves none', () => {
  const own = positionsMax - 1
  type Step = (comparison: RecordComparison) => unknown
  const after =
    (companions: number, response: ResponseFrame): Step =>
    (comparison) => [comparison.ask(own, companions), comparison.receive(own, response)]
  const paths: Record<State, Step> = {
    unknown: () => {},
    asked: (comparison) => comparison.ask(own, 0),
    held: after(0, recordResponse(1)),
    matched: (comparison) => comparison.addPreRead(own),
    digested: after(bitOf(b), digestResponse(1)),
    bounded: after(bitOf(b), boundsResponse(1)),
  }
  const transitions: Record<string, { from: State[]; to: State; run: Step }> = {
    addPreRead: { from: ['unknown'], to: 'matched', run: paths.matched },
    ask: { from: ['unknown', 'asked'], to: 'asked', run: paths.asked },
    receive: { from: ['asked'], to: 'held', run: (comparison) => comparison.receive(own, recordResponse(1)) },
    forget: { from: ['matched', 'digested', 'bounded'], to: 'unknown', run: (it) => it.forget(bitOf(own)) },
    reset: { from: [...states], to: 'unknown', run: (comparison) => comparison.reset() },
  }
  for (const state of states)
    for (const [name, { from, to, run }] of Object.entries(transitions)) {
      const { comparison } = started()
      const what = `${name} from ${state}`
      paths[state](comparison)
      if (from.includes(state)) run(comparison)
      else assert.throws(() => run(comparison), AssertionError, what)
      const expected = [[from.includes(state) ? to : state], ['unknown']]
      assert.deepEqual([statesAt(comparison, own), statesAt(comparison, a)], expected, what)
    }
})

test('RecordComparison: a replica that confirms the pre-read agrees with it, and no record is kept', () => {
  const { request, comparison, ask } = started()
  comparison.addPreRead(a)
  assert.equal(ask(b), hasDigest)
  assert.ok(request.bodyBytes > digestBytes, 'The bounds go with the digest')
  comparison.receive(b, sameResponse())
  assert.deepEqual([comparison.allAgree, comparison.agreedBy(0b11), comparison.capacity], [true, undefined, 0])
  assert.throws(() => comparison.recordAt(b), AssertionError)
})

test('RecordComparison: once a record is held, replicas get its digest, without the bounds of the pre-read', () => {
  const { request, comparison, ask } = started()
  comparison.addPreRead(a)
  ask(b)
  comparison.receive(b, recordResponse(2))
  assert.deepEqual([comparison.allAgree, comparison.lacking], [false, 0b001])
  assert.equal(ask(c), hasDigest)
  assert.deepEqual([request.digestLow, request.digestHigh, request.bodyBytes], [...digestOf(2), digestBytes])
  comparison.receive(c, sameResponse())
  assert.deepEqual([comparison.sameAs(a), comparison.sameAs(c), [...comparison.digestAt(c)]], [1, 0b110, digestOf(2)])
  assert.equal(comparison.agreedBy(0b110), undefined)
  comparison.abandonPreRead()
  assert.deepEqual(
    [comparison.agreedBy(0b110)?.body, comparison.recordAt(c).body],
    [recordOfWrite(2), recordOfWrite(2)],
  )
})

test('RecordComparison: a replica is asked for only its digest if a companion will send the record', () => {
  const { comparison, ask } = started()
  assert.deepEqual([ask(a, 0b001), ask(b, 0b011)], [0, digestOnly])
  // A has failed. The only companion of C sends no record, and its digest cannot replace one.
  assert.equal(ask(c, 0b110), 0)
  comparison.receive(b, digestResponse(1))
  assert.deepEqual([comparison.allAgree, ask(a)], [false, 0])

  const withoutDigests = started(false)
  assert.deepEqual([withoutDigests.ask(a, 0b01), withoutDigests.ask(b, 0b11)], [0, 0])
  withoutDigests.comparison.receive(a, recordResponse(1))
  assert.equal(withoutDigests.ask(c), 0)
})

test('RecordComparison: a digest agrees with a record, or leaves its own record lacking', () => {
  for (const [counter, allAgree, lacking] of [
    [1, true, 0],
    [2, false, 0b10],
  ] as const) {
    const { comparison } = afterFirstCall(recordResponse(1), digestResponse(counter))
    assert.deepEqual([comparison.allAgree, comparison.lacking], [allAgree, lacking])
  }
})

test('RecordComparison: bounds count as a digest only if they agree with those of a record', () => {
  const agreeing = afterFirstCall(recordResponse(1), boundsResponse(1)).comparison
  assert.throws(() => agreeing.allAgree, AssertionError)
  assert.deepEqual([agreeing.confirmBounds(), statesAt(agreeing, b), agreeing.allAgree], [1, ['digested'], true])
  const later = afterFirstCall(recordResponse(1), boundsResponse(2)).comparison
  assert.deepEqual([later.confirmBounds(), statesAt(later, b)], [0, ['bounded']])
})

test('RecordComparison: a malformed response is an error, and its replica may be asked again', () => {
  const { comparison, ask } = started()
  ask(a, 0b01)
  ask(b, 0b11)
  const garbage = new ResponseFrame().createWith(0, Uint8Array.of(1, 2, 3))
  // A got no digest, so `same` says nothing.
  for (const [position, response] of [
    [a, garbage],
    [a, sameResponse()],
    [b, garbage],
  ] as const)
    assert.equal(comparison.receive(position, response)?.code, 'INTERNAL')
  assert.deepEqual([comparison.asked, comparison.responded], [0b11, 0])
})

test('RecordComparison: merge() joins the records, and finds the replicas that lack a part of the join', () => {
  const { comparison, ask } = started()
  for (const [position, response] of [recordResponse(1), recordResponse(2), sameResponse()].entries()) {
    ask(position)
    comparison.receive(position, response)
  }
  const merged = comparison.merge(actors)
  assert.ok(!(merged instanceof SunwiseError))
  assert.deepEqual([merged.set.versions.map(({ counter }) => counter), merged.stale], [[2], 0b101])
})

test('RecordComparison: the capacity counts each buffer once, until it is released', () => {
  const { comparison, ask } = afterFirstCall(recordResponse(1), digestResponse(1))
  const { capacity } = comparison.recordAt(a)
  assert.ok(capacity > 0 && comparison.capacity === capacity)
  comparison.reset()
  ask(a)
  comparison.receive(a, recordResponse(2))
  assert.equal(comparison.capacity, capacity)
  comparison.release()
  assert.equal(comparison.capacity, 0)
})
