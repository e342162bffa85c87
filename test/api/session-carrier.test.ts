import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SessionCarrier } from '../../src/api/session-carrier.ts'
import { SunwiseError } from '../../src/base/errors.ts'
import { Limits } from '../../src/config.ts'
import { rejectsWith } from '../support/errors.ts'

const ample = { timeoutMs: 10_000 }
type Result = { readonly token: string | undefined }
const tokenOf = ({ token }: Result): string | undefined => token

/**
 * A server that holds each response until the test releases it. The token of a response covers the
 * number of its request and all tokens that the request carried.
 */
class Server {
  readonly waiting: { readonly brought: string; readonly result: (hasToken?: boolean) => Promise<void> }[] = []
  readonly #seen = new Map<string, ReadonlySet<number>>([['new', new Set()]])
  #last = 0

  readonly send = (brought: string): Promise<Result> => {
    const { promise, resolve } = Promise.withResolvers<Result>()
    const number = ++this.#last
    const result = async (hasToken = true): Promise<void> => {
      const token = `t${number}`
      this.#seen.set(token, new Set([number, ...this.seenBy(brought)]))
      resolve({ token: hasToken ? token : undefined })
      await new Promise((done) => setImmediate(done))
    }
    this.waiting.push({ brought, result })
    return promise
  }

  seenBy(tokens: string): readonly number[] {
    return tokens.split(', ').flatMap((token) => [...this.#seen.get(token)!])
  }
}

test('SessionCarrier covers all earlier responses with a bounded number of tokens', async () => {
  const server = new Server()
  const carrier = new SessionCarrier()
  const responded = new Set<number>()
  let number = 0
  let draw = 7
  for (let step = 0; step < 300; step++) {
    draw = (draw * 48271) % 0x7fff_ffff
    if (draw % 2 === 0 && server.waiting.length < Limits.sessionTokensMax) {
      const before = new Set(responded)
      const mine = ++number
      void carrier.run(ample, server.send, tokenOf).then(() => responded.add(mine))
      const { brought } = server.waiting.at(-1)!
      assert.ok(brought.split(', ').length <= Limits.sessionTokensMax, brought)
      for (const seen of before) assert.ok(server.seenBy(brought).includes(seen), `Request ${mine} knows of ${seen}`)
    } else if (server.waiting.length > 0) {
      await server.waiting.splice(draw % server.waiting.length, 1)[0]!.result()
    }
  }
  assert.ok(responded.size > 100)
})

test('SessionCarrier limits concurrent requests; queued ones can time out or be aborted', async () => {
  const server = new Server()
  const carrier = new SessionCarrier()
  const calls = Array.from({ length: Limits.sessionTokensMax + 1 }, () => carrier.run(ample, server.send, tokenOf))
  assert.equal(server.waiting.length, Limits.sessionTokensMax)
  await rejectsWith(carrier.run({ timeoutMs: 1 }, server.send, tokenOf), 'TIMEOUT', 'none')
  const signal = AbortSignal.abort()
  await rejectsWith(carrier.run({ ...ample, signal }, server.send, tokenOf), 'ABORTED', 'none')
  await server.waiting.shift()!.result()
  assert.equal(server.waiting.length, Limits.sessionTokensMax, 'The next request was sent')
  while (server.waiting.length > 0) await server.waiting.shift()!.result()
  await Promise.all(calls)
})

test('SessionCarrier keeps its token when a response has none, and can start from a given token', async () => {
  const server = new Server()
  const carrier = new SessionCarrier()
  assert.equal(carrier.token, undefined)
  const first = carrier.run(ample, server.send, tokenOf)
  await server.waiting.shift()!.result()
  const second = carrier.run(ample, server.send, tokenOf)
  await server.waiting.shift()!.result(false)
  await Promise.all([first, second])
  assert.equal(carrier.token, 't1')
  const failed = carrier.run(ample, () => Promise.reject(new SunwiseError('SESSION_NOT_MET', 'No')), tokenOf)
  await rejectsWith(failed, 'SESSION_NOT_MET', 'none')
  assert.equal(carrier.token, 't1')
  void new SessionCarrier(carrier.token).run(ample, server.send, tokenOf)
  assert.equal(server.waiting[0]!.brought, 't1')
})
