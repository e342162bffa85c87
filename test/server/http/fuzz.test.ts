/**
 * Differential fuzzing against Node's parser. Request smuggling needs two parsers that disagree on
 * the same bytes, so these tests look for any disagreement. For a million requests in each test:
 *
 *     SUNWISE_TEST_SCALE=250 SUNWISE_TEST_SEED=7 node --test test/server/http/fuzz.test.ts
 */
import assert from 'node:assert/strict'
import { connect, type Server, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { EpochMs, MonotonicMs } from '../../../src/base/ids.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { WriteOperation } from '../../../src/model/requests.ts'
import { RequestFields } from '../../../src/server/http/parsing/request-fields.ts'
import { RequestParser } from '../../../src/server/http/parsing/request-parser.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { scale, seed } from '../../tier.ts'
import { chunked, knownPipelines, pipelineOf, randomPieces } from './fuzzed-requests.ts'
import { Harness, handOverField } from './http-harness.ts'
import { type FoundRequest, MemorySocket, parseWithNode } from './node-parser.ts'
import { type RawResponse, responsesIn } from './raw-responses.ts'

const requestsPerTest = 4000 * scale

/** Calls `check` with pipelines until enough requests were drawn. A failure names its input. */
async function fuzz(context: TestContext, check: (requests: string[], random: SeededRandom) => Promise<void>) {
  const random = new SeededRandom(seed)
  context.diagnostic(`Seed ${seed}, ${requestsPerTest} requests`)
  const known = knownPipelines(random)
  for (let drawn = 0; drawn < requestsPerTest; ) {
    const requests = known.pop() ?? pipelineOf(random)
    try {
      await check(requests, random)
    } catch (error) {
      const shown = requests.map((text) => JSON.stringify(text.slice(0, 600))).join('\n')
      assert.fail(`${(error as Error).message}\nSeed ${seed}, after ${drawn} requests:\n${shown}`)
    }
    drawn += requests.length
  }
}

test("Every request that the fast path's parser accepts means the same to Node's parser (slow)", async (context) => {
  const parser = new RequestParser()
  let acceptedCount = 0
  await fuzz(context, async (requests, random) => {
    const bytes = Buffer.from(requests.join(''), 'latin1')
    const accepted: unknown[] = []
    let acceptedText = ''
    let start = 0
    let drawnEnd = 0
    for (const drawn of requests) {
      drawnEnd += drawn.length
      while (start < drawnEnd) {
        const head = parser.parse(bytes, start)
        if (typeof head === 'string' || start + head.headBytes + head.bodyBytes > bytes.length) {
          start = drawnEnd
          break
        }
        const { method, target, fields, headBytes, bodyBytes } = head
        const part = bytes.subarray(0, start + random.below(headBytes))
        assert.equal(parser.parse(part, start), 'incomplete', 'The parser waits for the rest of a head')
        const text = bytes.toString('latin1', start, start + headBytes + bodyBytes)
        accepted.push([method, target, '1.1', fields, text.slice(headBytes), true])
        acceptedText += text
        start += text.length
      }
    }
    // A request after the last one shows that the last one also ends at the same byte.
    const found = await parseWithNode(randomPieces(`${acceptedText}GET /end HTTP/1.1\r\n\r\n`, random))
    assert.deepEqual([found.error, found.requests.pop()?.target], [undefined, '/end'])
    const meaningOf = ({ method, target, version, fields, body, isComplete }: FoundRequest) =>
      [method, target, version, new RequestFields(fields), body, isComplete] as const
    assert.deepEqual(accepted, found.requests.map(meaningOf))
    acceptedCount += accepted.length
  })
  context.diagnostic(`The parser accepted ${acceptedCount} requests`)
  const counts = { accepted: acceptedCount, refused: requestsPerTest - acceptedCount }
  expectCoverage(context, counts, { accepted: requestsPerTest / 2, refused: requestsPerTest / 10 })
})

/** A whole server that gets its connections without a network, and logs its operations. */
class Subject {
  readonly harness: Harness
  readonly operations: unknown[] = []
  readonly #server: Server

  private constructor(harness: Harness, server: Server) {
    this.harness = harness
    this.#server = server
    const { router } = harness
    for (const name of ['get', 'mutate', 'batch', 'list'] as const) {
      const apply = router[name].bind(router) as (...parameters: unknown[]) => void
      router[name] = (...parameters: unknown[]) => {
        const textOf = (each: unknown) => (each instanceof Uint8Array ? Buffer.from(each).toString('latin1') : each)
        const { op, key, value, options } = parameters[1] as WriteOperation
        const given =
          name === 'mutate' ? [op, key, ...(value ? [value] : []), options] : [name, ...parameters.slice(1, -1)]
        // The signal changes later, when the connection closes.
        const withoutSignal = (each: unknown) =>
          Object.hasOwn(each as object, 'signal') ? { ...(each as object), signal: 0 } : each
        this.operations.push(given.map(withoutSignal).map(textOf))
        apply(...parameters)
      }
    }
  }

  static async start(): Promise<Subject> {
    // The clock stands still, so that a busy machine causes no timeout.
    const harness = await Harness.start({ clock: { monotonicMs: () => 0 as MonotonicMs, epochMs: () => 0 as EpochMs } })
    const accepted = harness.nextSocket()
    const socket = connect(harness.port, '127.0.0.1')
    const { server } = (await accepted) as Socket & { server: Server }
    socket.destroy()
    // Loads fastify.
    await harness.call('GET', '/version')
    return new Subject(harness, server)
  }

  connect(): MemorySocket {
    const socket = new MemorySocket()
    this.#server.emit('connection', socket)
    return socket
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.harness[Symbol.asyncDispose]()
  }
}

/** Without a network and a disk, nothing takes many iterations of the event loop. */
async function soon(what: string, holds: () => boolean): Promise<void> {
  for (let turn = 0; !holds(); turn++) {
    assert.ok(turn < 1000, `Waited in vain until ${what}`)
    await nextTurn()
  }
}

const hasField = ({ fields }: FoundRequest, name: RegExp, value: RegExp): boolean =>
  fields.some((text, at) => at % 2 === 0 && name.test(text) && value.test(fields[at + 1]!))

/** Writes a request that Node has found in the usual way, and so that it is served by fastify. */
function rewritten(request: FoundRequest): Buffer {
  const { method, target, version, fields, body, isComplete } = request
  const lines = fields.flatMap((name, at) => (at % 2 === 0 ? [`${name}: ${fields[at + 1]}`] : []))
  const head = [`${method} ${target} HTTP/${version}`, ...lines, handOverField, '', ''].join('\r\n')
  const isChunked = hasField(request, /^transfer-encoding$/i, /./)
  return Buffer.from(head + (isComplete ? (isChunked ? chunked(body) : body) : ''), 'latin1')
}

/** Returns a response without the parts that differ between connections. */
function essenceOf({ head, body }: RawResponse): string[] {
  const lines = head.split('\r\n').filter((line) => !/^(date|connection|keep-alive|sunwise-request-id):/i.test(line))
  // The length of a problem depends on its request id.
  if (head.includes('problem+json')) return [lines[0]!, body.replace(/"requestId":"[^"]*"/, '')]
  return [...lines.sort(), body]
}

test("A connection runs exactly the requests that Node's parser finds, on whichever path (slow)", async (context) => {
  await using subject = await Subject.start()
  // This server gets the requests that Node has found, one by one, and only through fastify.
  await using control = await Subject.start()
  let controlSocket = control.connect()
  const askControl = async (request: FoundRequest): Promise<RawResponse> => {
    if (!controlSocket.writable) controlSocket = control.connect()
    const socket = controlSocket
    const response = () => responsesIn(socket.written, [request.method]).responses[0]
    socket.written = ''
    socket.push(rewritten(request))
    await soon('the control responds', () => response() !== undefined)
    if (!request.isComplete || /connection: close/i.test(response()!.head)) socket.destroy()
    return response()!
  }
  const total = { served: 0, operations: 0, malformed: 0 }

  await fuzz(context, async (requests, random) => {
    const text = requests.join('')
    const pieces = randomPieces(text, random)
    // After a request for an upgrade, Node's server drops the rest of the piece.
    const single = () => Array.from(text, (byte) => Buffer.from(byte, 'latin1'))
    const found = await parseWithNode(/connection:.*upgrade/i.test(text) ? single() : pieces)
    const complete = found.requests.filter(({ isComplete }) => isComplete).length
    const methods = found.requests.map(({ method }) => method)

    const socket = subject.connect()
    for (const piece of pieces) {
      socket.push(piece)
      if (random.chance(1, 2)) await nextTurn()
    }
    const hasAll = () => responsesIn(socket.written, methods).responses.length >= complete
    await soon('all requests have responses', () => !socket.writable || hasAll())
    socket.push(null)
    await soon('the server closes the connection', () => !socket.writable)
    socket.destroy()

    const { responses, rest } = responsesIn(socket.written, methods)
    assert.equal(rest, '', 'The server sends only whole responses')
    for (const [index, response] of responses.entries()) {
      const request = found.requests[index]
      // Garbage right after a body suggests a wrong length, so the server may refuse that request too.
      const isSuspect = found.error !== undefined && index === complete - 1 && request!.body !== ''
      const isMalformed = /is not (well-formed|complete)/.test(response.body)
      if (request !== undefined && !(isMalformed && (isSuspect || !request.isComplete))) {
        assert.deepEqual(essenceOf(response), essenceOf(await askControl(request)), `Response ${index} differs`)
      } else {
        assert.ok(response.status >= 400 && response.status < 500, `Response ${index} has no request`)
        assert.equal(index, responses.length - 1, 'Malformed input gets one response')
      }
    }
    if (responses.length < complete) {
      const [last, request] = [responses.at(-1), found.requests[responses.length - 1]]
      assert.match(last?.head ?? '', /connection: close/i, 'The server announces that it drops requests')
      const isLast = request!.version !== '1.1' || hasField(request!, /connection$/i, /close/i)
      // The server skips no body whose length or arrival is unknown.
      const isUnread = request!.method !== 'PUT' || request!.body === ''
      const hasUnreadBody = isUnread && hasField(request!, /^(transfer-encoding|expect)$/i, /^/)
      assert.ok(isLast || hasUnreadBody || last!.status >= 400, 'The server closes a connection only for a reason')
    }
    total.served += responses.length
    total.operations += subject.operations.length
    if (found.error !== undefined) total.malformed++
    assert.deepEqual(subject.operations.splice(0), control.operations.splice(0))
    assert.deepEqual(subject.harness.logged, [])
  })
  const { handedOver } = subject.harness
  context.diagnostic(JSON.stringify({ ...total, handedOver }))
  expectCoverage(
    context,
    { ...total, handedOver, fastPath: total.served - handedOver },
    {
      handedOver: total.served / 10,
      fastPath: total.served / 2,
      operations: requestsPerTest / 3,
      malformed: requestsPerTest / 20,
    },
  )
})
