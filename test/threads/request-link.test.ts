/** Requests to the node thread and their responses, over plain memory instead of ring buffers. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'
import { SunwiseError } from '../../src/base/errors.ts'
import type { EpochMs, MonotonicMs } from '../../src/base/ids.ts'
import { ThreadLimits } from '../../src/config.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { handlerOf } from '../../src/engine/frames/operation.ts'
import { type Handler, RequestFlag, RequestFrame } from '../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../src/engine/frames/response-frame.ts'
import type { FrameTarget } from '../../src/env.ts'
import type { Callback, ListRequestOptions } from '../../src/model/requests.ts'
import { type NodeThread, type NodeThreadRequest, RequestLink, RequestServer } from '../../src/threads/request-link.ts'
import { bytesOfFrame, entryOf } from '../support/engine/request-frames.ts'
import { fc } from '../support/property.ts'

const key = Uint8Array.of(1, 2)

/** Both ends of a link. A frame is overwritten once it was read, as in a ring buffer. */
class Fixture {
  /** Close to where the send time of a frame wraps around. */
  nowMs = 2 ** 32 - 100.5
  isFull = false
  /** Time that a request waits in the ring buffer. */
  waitMs = 0
  /** How far the sender's clock is behind. */
  lagMs = 0
  readonly requested: { readonly request: NodeThreadRequest; readonly done: Callback<unknown> }[] = []
  readonly entries: { readonly entry: RequestFrame; readonly handler: Handler; readonly token: number }[] = []
  readonly member: NodeThread = {
    request: (request, done) => this.requested.push({ request, done }),
    submit: (entry, handler, token) => this.entries.push({ entry: new RequestFrame().copy(entry), handler, token }),
  }
  readonly responses: unknown[] = []
  readonly logged: unknown[] = []
  readonly server: RequestServer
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
    this.server = new RequestServer({
      links: () => ({ beginResponse: begin, commitResponse, lagMsOf: () => this.lagMs }),
      clock: () => clock,
      member: this.member,
      explain: (error) => error,
      log: (thrown) => this.logged.push(thrown),
    })
    const commitTo = (): void => {
      this.nowMs += this.waitMs
      this.#deliver((u8, i32, start) => this.server.receive(1, u8, i32, start))
    }
    this.link = new RequestLink({ beginTo: begin, commitTo }, clock)
  }

  request(request: NodeThreadRequest): void {
    this.link.request(request, (error, response) => this.responses.push(error ?? response))
  }

  /** Sends an entry that may take 100 ms. Its response is the body of its result. */
  submit(kind: number, signal = { aborted: false }, flags = 0): RequestFrame {
    const entry = entryOf(kind, key, key, { flags, deadline: Math.ceil(this.nowMs + 100) })
    const { onResult } = handlerOf((result) =>
      this.responses.push(result instanceof ResponseFrame ? [...result.body] : result),
    )
    this.link.submit(entry, { onResult, isAborted: () => signal.aborted }, 0)
    return entry
  }

  /** Responds to the oldest entry. */
  respond(result: ResponseFrame | SunwiseError = new ResponseFrame().create(0, 0)): void {
    const { handler, token } = this.entries.shift()!
    handler.onResult(result, token)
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

const list = (options: Partial<ListRequestOptions> = {}): NodeThreadRequest => ({
  op: 'list',
  bucketId: 7,
  options: { limit: 1, values: false, ...options },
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
      const request = list({ limit: option as number })
      fixture.request(request)
      const requested = fixture.requested.pop()!
      assert.deepEqual(requested.request, request)
      requested.done(undefined, response)
      assert.deepEqual(fixture.responses.splice(0), [response])
    }),
  )
})

test('RequestLink carries entries, their results and errors', () => {
  const fixture = new Fixture()
  const error = new SunwiseError('QUORUM_NOT_MET', 'Too few: €', { outcome: 'partial', extra: { needed: 2 } })
  const sent = fixture.submit(FrameKind.write)
  assert.deepEqual(bytesOfFrame(fixture.entries[0]!.entry), bytesOfFrame(sent), 'It keeps its deadline, too')
  fixture.submit(FrameKind.read)
  fixture.respond(new ResponseFrame().createWith(0, key))
  fixture.respond(error)
  fixture.request(list())
  fixture.requested.pop()!.done(error, undefined)
  assert.deepEqual(fixture.responses, [[...key], error, error])
})

test('RequestLink settles each request exactly once, even when the response is lost or late', () => {
  const fixture = new Fixture()
  fixture.isFull = true
  fixture.submit(FrameKind.write)
  fixture.request(list())
  assert.deepEqual(fixture.takeErrors(), ['OVERLOADED none', 'OVERLOADED none'])
  fixture.isFull = false
  for (const kind of [FrameKind.write, FrameKind.read, FrameKind.apply]) fixture.submit(kind)
  fixture.submit(FrameKind.apply, undefined, RequestFlag.changes)
  fixture.request(list({ timeoutMs: 100 }))
  fixture.nowMs += 101
  fixture.link.tick()
  assert.deepEqual(fixture.takeErrors(), [], 'A response may still be on its way')
  fixture.nowMs += 5000
  fixture.link.tick()
  assert.deepEqual(
    fixture.takeErrors(),
    ['unknown', 'none', 'none', 'unknown', 'none'].map((outcome) => `TIMEOUT ${outcome}`),
  )
  fixture.submit(FrameKind.write)
  fixture.link.close()
  while (fixture.entries.length > 0) fixture.respond()
  for (const { done } of fixture.requested) done(undefined, {})
  assert.deepEqual(fixture.takeErrors(), ['CLOSED unknown'])
  assert.equal(fixture.link.pendingCount, 0)
})

test('RequestLink refuses a request that is too large for a ring buffer', () => {
  const fixture = new Fixture()
  const { onResult } = handlerOf((error) => fixture.responses.push(error))
  fixture.link.submit({ bytes: ThreadLimits.ringMessageBytesMax + 4 } as RequestFrame, { onResult }, 0)
  assert.deepEqual(fixture.takeErrors(), ['REQUEST_TOO_LARGE none'])
  assert.deepEqual([fixture.entries.length, fixture.link.pendingCount], [0, 0])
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
    fixture.request(list({ timeoutMs }))
  }
  assert.deepEqual(
    fixture.requested.map(({ request }) => 'options' in request && request.options.timeoutMs),
    [3000, 2000, 4000],
  )
  assert.deepEqual(fixture.takeErrors(), ['TIMEOUT none', 'TIMEOUT none'])
})

test('RequestLink: the node thread sees that the signal of a request has aborted, and of no other', () => {
  const fixture = new Fixture()
  const signal = { aborted: false }
  for (const each of [signal, undefined, signal]) fixture.submit(FrameKind.write, each)
  const seen = (): unknown[] => {
    fixture.link.tick()
    return fixture.entries.map(({ handler, token }) => handler.isAborted!(token))
  }
  assert.deepEqual(seen(), [false, false, false])
  signal.aborted = fixture.isFull = true
  assert.deepEqual(seen(), [false, false, false])
  fixture.isFull = false
  assert.deepEqual(seen(), [true, false, true], 'The link tries again once the ring buffer has space')
  // The next entry takes the place of the first.
  fixture.respond()
  fixture.submit(FrameKind.write)
  assert.deepEqual(seen(), [false, true, false])
})

test('RequestServer: an exception fails its request once, and is logged', () => {
  const bug = new TypeError('a bug')
  const throwBug = (): never => {
    throw bug
  }
  for (const isEntry of [true, false]) {
    const fixture = new Fixture()
    const { server, member } = fixture
    const codes: unknown[] = []
    const send = (then = (): void => {}): void => {
      const done = (result: unknown): void => {
        codes.push(result instanceof SunwiseError ? result.code : 'response')
        then()
      }
      if (isEntry) server.submit(entryOf(FrameKind.read, key, key), handlerOf(done), 0)
      else server.request(list(), done)
    }
    send(throwBug)
    if (isEntry) fixture.respond()
    else fixture.requested[0]!.done(undefined, 'response')
    member.submit = member.request = throwBug
    send()
    assert.deepEqual(codes, ['response', 'INTERNAL'])
    assert.deepEqual(fixture.logged, [bug, bug])
  }
})

test('RequestServer: a failed assertion ends the process after the caller has caught it', () => {
  const source = (path: string): string => JSON.stringify(import.meta.resolve(`../../src/${path}`))
  const script = `
    import { RequestServer } from ${source('threads/request-link.ts')}
    import { assert } from ${source('base/assert.ts')}
    const fail = () => assert(false, 'a bug')
    const server = new RequestServer({ member: { submit: fail, request: fail } })
    try { server.request() } catch (error) { console.log(error.message) }
    try { server.submit({ u8: [], i32: [], start: 0 }) } catch (error) { console.log(error.message) }`
  const broken = spawnSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' })
  assert.deepEqual([broken.status, broken.stdout], [1, 'a bug\na bug\n'])
  assert.match(broken.stderr, /AssertionError: a bug/)
})
