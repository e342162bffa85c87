/** Requests to the node thread and their responses, over plain memory instead of ring buffers. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import type { EpochMs, MonotonicMs } from '../../src/base/ids.ts'
import { Limits } from '../../src/config.ts'
import type { FrameTarget } from '../../src/env.ts'
import type { Callback, WriteRequestOptions } from '../../src/replication/requests.ts'
import {
  cancelWaitMs,
  containingBugs,
  type NodeThreadRequest,
  RequestLink,
  requestServer,
  signalOf,
} from '../../src/threads/request-link.ts'
import { fc } from '../support/property.ts'

/** Both ends of a link. A frame is overwritten once it was read, as in a ring buffer. */
class Fixture {
  /** Close to where the send time of a frame wraps around. */
  nowMs = 2 ** 32 - 100.5
  isFull = false
  /** Time that a request waits in the ring buffer. */
  waitMs = 0
  readonly requested: { readonly request: NodeThreadRequest; readonly done: Callback<unknown> }[] = []
  readonly responses: unknown[] = []
  readonly link: RequestLink
  readonly #frames: FrameTarget[] = []

  constructor() {
    const clock = { monotonicMs: () => this.nowMs as MonotonicMs, epochMs: () => 0 as EpochMs }
    const begin = (_thread: number, bytes: number): FrameTarget | undefined => {
      if (this.isFull) return undefined
      const buffer = new SharedArrayBuffer(16 + bytes)
      this.#frames.push({ u8: new Uint8Array(buffer).fill(0xee), i32: new Int32Array(buffer), start: 16 })
      return this.#frames.at(-1)
    }
    const commitResponse = (): void => this.#deliver((u8, i32, start) => this.link.receive(u8, i32, start))
    const serve = requestServer({ beginResponse: begin, commitResponse }, clock, (request, done) =>
      this.requested.push({ request, done }),
    )
    const commitTo = (): void => {
      this.nowMs += this.waitMs
      this.#deliver((u8, i32, start) => serve(1, u8, i32, start))
    }
    this.link = new RequestLink({ beginTo: begin, commitTo }, clock)
  }

  request(request: NodeThreadRequest): void {
    this.link.request(request, (error, response) => this.responses.push(error ?? response))
  }

  takeErrors(): string[] {
    return (this.responses.splice(0) as SunwiseError[]).map(({ code, outcome }) => `${code} ${outcome}`)
  }

  #deliver(receive: (u8: Uint8Array, i32: Int32Array, start: number) => void): void {
    const { u8, i32, start } = this.#frames.pop()!
    receive(u8, i32, start)
    u8.fill(0xdd)
  }
}

const key = Uint8Array.of(1, 2)
const put = (options: WriteRequestOptions): NodeThreadRequest => ({
  op: 'put',
  bucketId: 7,
  key,
  value: Uint8Array.of(3),
  options,
})

const { data } = fc.letrec((tie) => ({
  data: fc.oneof(
    { maxDepth: 3 },
    fc.constantFrom(null, true, false, 0, -3, 0.5, 2 ** 32 - 1, 2 ** 41, Number.POSITIVE_INFINITY, Number.NaN),
    fc.constantFrom('', 'text/plain', 'Grüße', 'a\nb', '€', 'x'.repeat(70_000)),
    fc.uint8Array(),
    fc.array(tie('data'), { maxLength: 4 }),
    fc.dictionary(fc.constantFrom('op', 'isDurable', 'rare', 'größe', ''), tie('data'), { noNullPrototype: true }),
  ),
}))

test('RequestLink carries any plain data, and each side owns its copy', () => {
  const fixture = new Fixture()
  fc.assert(
    fc.property(data, data, (option, response) => {
      const request = put({ ttlMs: option as number })
      fixture.request(request)
      const requested = fixture.requested.pop()!
      assert.deepEqual(requested.request, request)
      requested.done(undefined, response)
      assert.deepEqual(fixture.responses.splice(0), [response])
    }),
  )
})

test('RequestLink carries errors, also within the results of a batch', () => {
  const fixture = new Fixture()
  const error = new SunwiseError('QUORUM_NOT_MET', 'Too few', { outcome: 'partial', extra: { needed: 2 } })
  fixture.request(put({}))
  fixture.requested.pop()!.done(error, undefined)
  fixture.request(put({}))
  fixture.requested.pop()!.done(undefined, [{ op: 'get', error }, { toJSON: () => ({ etag: 'computed' }) }])
  assert.deepEqual(fixture.responses, [error, [{ op: 'get', error }, { etag: 'computed' }]])
})

test('RequestLink settles each request exactly once, even when the response is lost or late', () => {
  const fixture = new Fixture()
  fixture.isFull = true
  fixture.request(put({}))
  assert.deepEqual(fixture.takeErrors(), ['OVERLOADED none'])
  fixture.isFull = false
  fixture.request(put({ timeoutMs: 100 }))
  fixture.request({ op: 'get', bucketId: 7, key, options: { timeoutMs: 100 } })
  fixture.nowMs += 100
  fixture.link.tick()
  assert.deepEqual(fixture.takeErrors(), [], 'A response may still be on its way')
  fixture.nowMs += 5000
  fixture.link.tick()
  assert.deepEqual(fixture.takeErrors(), ['TIMEOUT unknown', 'TIMEOUT none'])
  fixture.request(put({}))
  fixture.link.close()
  for (const { done } of fixture.requested) done(undefined, {})
  assert.deepEqual(fixture.takeErrors(), ['CLOSED unknown'])
  assert.equal(fixture.link.pendingCount, 0)
})

test('RequestLink refuses a request that is too large for a ring buffer', () => {
  const fixture = new Fixture()
  const operation = { op: 'put', key, value: new Uint8Array(Limits.ringMessageBytesMax / 2) } as const
  fixture.request({ op: 'batch', bucketId: 7, operations: [operation, operation], options: {} })
  assert.deepEqual(fixture.takeErrors(), ['REQUEST_TOO_LARGE none'])
  assert.deepEqual([fixture.requested.length, fixture.link.pendingCount], [0, 0])
})

test('RequestLink: the time that a request waited in its ring buffer counts towards its deadline', () => {
  const fixture = new Fixture()
  for (const [timeoutMs, waitMs] of [
    [3000, 0],
    [3000, 1000],
    [undefined, 1000],
    [3000, 3000],
    [undefined, 12_000],
  ]) {
    fixture.waitMs = waitMs!
    fixture.request(put({ timeoutMs }))
  }
  assert.deepEqual(
    fixture.requested.map(({ request }) => 'options' in request && request.options.timeoutMs),
    [3000, 2000, 4000],
  )
  assert.deepEqual(fixture.takeErrors(), ['TIMEOUT none', 'TIMEOUT none'])
})

test('RequestLink: the node thread sees that the signal of a request has aborted, and of no other', () => {
  const fixture = new Fixture()
  const controller = new AbortController()
  fixture.request(put({ signal: controller.signal }))
  fixture.request({ op: 'batch', bucketId: 7, operations: [], options: { signal: controller.signal } })
  fixture.request(put({ signal: { aborted: false } }))
  fixture.request(put({}))
  const seen = () => fixture.requested.map(({ request }) => signalOf(request)?.aborted)
  fixture.link.tick()
  assert.deepEqual(seen(), [false, false, false, undefined])
  controller.abort()
  fixture.link.tick()
  assert.deepEqual(seen(), [true, true, false, undefined])
  // The next request takes the slot of the first.
  fixture.requested.shift()!.done(undefined, 'done')
  fixture.request(put({ signal: { aborted: false } }))
  assert.deepEqual(seen(), [true, false, undefined, false])
})

test('RequestLink: a write that waited out a pause starts only if its client is still there', (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const fixture = new Fixture()
  const gone = { aborted: false }
  fixture.waitMs = 300
  fixture.request(put({ signal: gone, contentType: 'gone' }))
  fixture.request(put({ signal: { aborted: false }, contentType: 'there' }))
  gone.aborted = true
  fixture.link.tick()
  t.mock.timers.tick(cancelWaitMs)
  assert.deepEqual(
    fixture.requested.map(({ request }) => (request as { options: WriteRequestOptions }).options.contentType),
    ['there'],
  )
  assert.deepEqual(fixture.takeErrors(), ['ABORTED none'])
})

test('containingBugs: an exception fails its request once, and is logged', () => {
  const bug = new TypeError('a bug')
  const throwBug = (): never => {
    throw bug
  }
  const logged: unknown[] = []
  const codes: unknown[] = []
  const request = { op: 'query' } as NodeThreadRequest
  const log = (thrown: unknown): number => logged.push(thrown)
  containingBugs(throwBug, log)(request, (error) => codes.push(error?.code))
  const later: Callback<unknown>[] = []
  containingBugs((_, done) => later.push(done), log)(request, (error) => codes.push(error?.code) && throwBug())
  later[0]!(undefined, 'response')
  assert.deepEqual(codes, ['INTERNAL', undefined])
  assert.deepEqual(logged, [bug, bug])
})

test('containingBugs: a failed assertion ends the process after the caller has caught it', () => {
  const source = (path: string): string => JSON.stringify(import.meta.resolve(`../../src/${path}`))
  const script = `
    import { containingBugs } from ${source('threads/request-link.ts')}
    import { assert } from ${source('base/assert.ts')}
    try { containingBugs(() => assert(false, 'a bug'))() } catch (error) { console.log(error.message) }`
  const broken = spawnSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' })
  assert.deepEqual([broken.status, broken.stdout], [1, 'a bug\n'])
  assert.match(broken.stderr, /AssertionError: a bug/)
})
