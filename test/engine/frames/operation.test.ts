import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { ByteBudget } from '../../../src/base/memory/byte-budget.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { Operation, OperationPool } from '../../../src/engine/frames/operation.ts'
import type { Handler, Service } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { entryOf } from '../../support/engine/request-frames.ts'
import { scale, seed } from '../../tier.ts'

/** What the test knows of one entry. `wanted` has the calls of the current attempt that have no result yet. */
type Request = {
  readonly id: number
  readonly wanted: Set<number>
  calls: number
  hasEnded: boolean
  responses: number
}
type Call = { readonly request: Request; readonly id: number; readonly handler: Handler; readonly token: number }

const failure = new SunwiseError('TIMEOUT', 'Late')
const thrown = new Error('A bug in begin')

class World {
  readonly random: SeededRandom
  readonly budget = new ByteBudget(1)
  readonly pool = new OperationPool(() => new RandomOperation(this), this.budget)
  readonly requests: Request[] = []
  readonly calls: Call[] = []
  created = 0
  /** Operations whose `begin` has thrown. Their state is unknown, so they must not be reused. */
  broken = 0
  lastCall = 0
  /** No operation makes further calls. */
  isEnding = false
  readonly #client: Handler = {
    onResult: (_result, id) => {
      assert.equal(++this.requests[id]!.responses, 1)
      if (!this.isEnding && this.random.chance(1, 4)) this.submit()
    },
    isAborted: (id) => id % 2 === 0,
  }

  constructor(random: SeededRandom) {
    this.random = random
  }

  submit(): void {
    const id = this.requests.length
    this.requests.push({ id, wanted: new Set(), calls: 0, hasEnded: false, responses: 0 })
    const entry = entryOf(FrameKind.read, toBytes(`${id}`), new Uint8Array(0))
    try {
      this.pool.submit(entry, this.#client, id)
    } catch (error) {
      if (error !== thrown) throw error
    }
    entry.u8.fill(0)
  }

  /** Gives any call its result. That may be a call of an operation whose method is running. */
  deliver(): void {
    const [call] = this.calls.splice(this.random.below(this.calls.length || 1), 1)
    if (call === undefined) return
    const result = new ResponseFrame().create(0, 0)
    result.id = call.id
    call.request.calls--
    call.handler.onResult(result, call.token)
    assert.ok(!call.request.wanted.has(call.id), 'A result of the current attempt must be received')
  }
}

/** Does a random thing whenever it is called, and checks that it still serves its request. */
class RandomOperation extends Operation {
  readonly #world: World
  #request: Request | undefined
  #isCleared = true
  #running = 0

  constructor(world: World) {
    super()
    this.#world = world
    world.created++
  }

  protected begin(): void {
    assert.ok(this.#isCleared && (this.#request?.calls ?? 0) === 0, 'An operation is reused only after its calls')
    this.#isCleared = false
    const request = this.#world.requests[Number(textOf(this.frame.key))]!
    this.#request = request
    this.count()
    if (this.#world.random.chance(1, 20)) {
      Object.assign(request, { hasEnded: true, responses: 1 })
      this.#world.broken++
      throw thrown
    }
    this.#act()
  }

  protected receive(result: ResponseFrame | SunwiseError, index: number): void {
    assert.ok(
      result instanceof ResponseFrame && this.#request!.wanted.delete(result.id),
      'A late result must be ignored',
    )
    assert.equal(index, result.id % 1024)
    this.#act()
  }

  protected override tick(): void {
    this.#act()
  }

  protected override clear(): void {
    assert.ok(this.#running === 0 && !this.#isCleared && this.#request!.hasEnded)
    this.#isCleared = true
  }

  #act(): void {
    const world = this.#world
    const { random } = world
    const request = this.#request!
    assert.ok(!request.hasEnded)
    this.#running++
    assert.equal(this.isAborted(), !this.hasResponded && request.id % 2 === 0)
    for (let left = world.isEnding ? 0 : random.below(4); left > 0 && !this.hasEnded; left--) {
      const draw = random.below(10)
      if (draw < 5) this.#call(request)
      else if (draw < 7) world.deliver()
      else if (draw === 7) this.hold(100)
      else if (draw === 8 && !this.hasResponded) this.respond(failure)
      else {
        request.wanted.clear()
        this.nextAttempt()
      }
    }
    if (!this.hasEnded && (world.isEnding || random.chance(1, 3))) this.#stop(request)
    assert.equal(textOf(this.frame.key), `${request.id}`, 'The entry stays while a method runs')
    this.#running--
  }

  #call(request: Request): void {
    const id = ++this.#world.lastCall
    request.wanted.add(id)
    request.calls++
    this.call(
      { submit: (_entry, handler, token) => this.#world.calls.push({ request, id, handler, token }) },
      this.frame,
      id % 1024,
    )
  }

  #stop(request: Request): void {
    const other: Service = { submit: (_entry, handler, token) => handler.onResult(failure, token) }
    const draw = this.#world.random.below(2)
    request.hasEnded = true
    request.wanted.clear()
    if (this.hasResponded) this.end()
    else if (draw === 0) this.finish(failure)
    else this.handOver(other, this.frame)
  }
}

test('Operation: results may come early, late or within other results, and each entry gets one response (slow)', () => {
  for (let attempt = 0; attempt < 20 * scale; attempt++) {
    const world = new World(new SeededRandom(`operations ${seed} ${attempt}`))
    const { random, pool, budget, requests, calls } = world
    for (let step = 0; step < 1000; step++) {
      if (random.chance(1, 20)) pool.tick(step)
      else if (random.chance(1, 4)) world.submit()
      else world.deliver()
      const running = requests.filter(({ hasEnded }) => !hasEnded).length
      assert.deepEqual([pool.running.length, budget.requests], [running, running])
    }
    world.isEnding = true
    pool.tick(0)
    while (calls.length > 0) world.deliver()
    assert.ok(requests.every(({ responses }) => responses === 1))
    assert.deepEqual([pool.running.length, budget.requests, budget.bytes], [0, 0, 0])
    const { created, broken } = world
    assert.ok(created < requests.length / 3, 'Operations are reused')
    for (let index = 0; index <= created - broken; index++) pool.take()
    assert.equal(world.created, created + 1, 'Every other operation has returned to the pool')
  }
})
