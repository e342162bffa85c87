/**
 * Changes the entries and results that the members of a cluster send each other. Results then match
 * calls that wait for them, so the code behind the decoders is tested, too. The members may lose
 * data or refuse requests, but must not throw, and must end every request.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ErrorTable } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { Router } from '../../../src/buckets/router.ts'
import { Channel, dataBodyStart } from '../../../src/cluster/replica/peer-network.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { packetHeaderBytes } from '../../../src/engine/frames/packet.ts'
import { peerFlags, RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { ByteRange } from '../../../src/engine/storage/byte-range.ts'
import type { Callback, ResolvedBucket } from '../../../src/model/requests.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { ClusterSim } from '../../sim/cluster/cluster-sim.ts'
import { framesIn } from '../../sim/cluster/packets.ts'
import { toBytes } from '../../support/bytes.ts'
import { bytesOfFrame } from '../../support/engine/request-frames.ts'
import { scale, seed } from '../../tier.ts'

const numbers = [0, 1, 2 ** 31, 2 ** 32 + 1, 2 ** 48, 2 ** 53 - 1]
const extras = [null, -1, 2 ** 53, 'text', [], [null], [{}], {}]
const extraNames = ['term', 'partition', 'refusals', 'needed', 'acks', 'replicas', 'etag', 'operation', 'closedMs']

class Tamperer {
  readonly #random: SeededRandom
  /** Recent bodies of all kinds, which are valid somewhere else. */
  readonly #bodies: Uint8Array[] = []
  changes = 0

  constructor(random: SeededRandom) {
    this.#random = random
  }

  messageFor(message: Uint8Array): Uint8Array {
    const frames = message[0] === Channel.data ? framesIn(message.subarray(dataBodyStart)) : []
    if (frames.length === 0) return message
    const changed = frames.map((frame) => {
      if (this.#bodies.push(frame.body) > 100) this.#bodies.shift()
      return bytesOfFrame(this.#random.chance(1, 6) ? this.#changed(frame) : frame)
    })
    return new Uint8Array(Buffer.concat([message.subarray(0, dataBodyStart + packetHeaderBytes), ...changed]))
  }

  #changed(frame: RequestFrame | ResponseFrame): RequestFrame | ResponseFrame {
    const random = this.#random
    this.changes++
    const draw = random.below(10)
    if (draw < 3) frame.u8[random.below(frame.bytes)]! ^= 1 << random.below(8)
    else if (draw < 6) return withBody(frame, this.#bodyFor(frame.body))
    else if (draw === 6)
      frame.flags ^= random.u32() & random.u32() & (frame instanceof RequestFrame ? peerFlags : 0xffff)
    else if (draw === 7) frame.term = random.pick(numbers)
    else if (frame instanceof RequestFrame) frame.kind = random.between(FrameKind.read, FrameKind.takeOver)
    else if (draw === 8) frame.closedMs = random.pick(numbers)
    else {
      const extra = Object.fromEntries(
        extraNames.filter(() => random.chance(1, 2)).map((name) => [name, random.pick(extras)]),
      )
      const code = random.pick(Object.keys(ErrorTable) as (keyof typeof ErrorTable)[])
      const failure = new ResponseFrame().createFailure({
        code,
        outcome: random.pick(['none', 'partial', 'unknown']),
        extra,
      })
      return Object.assign(failure, { id: frame.id })
    }
    return frame
  }

  #bodyFor(body: Uint8Array): Uint8Array {
    const random = this.#random
    const draw = random.below(4)
    if (draw === 0 || body.length === 0) return random.pick(this.#bodies)
    if (draw === 1) return body.subarray(0, random.below(body.length))
    return body.with(random.below(body.length), random.pick([0, 1, 0x7f, 0xff, random.below(256)]))
  }
}

function withBody(frame: RequestFrame | ResponseFrame, body: Uint8Array): RequestFrame | ResponseFrame {
  if (frame instanceof RequestFrame) {
    const entry = new RequestFrame().derive(frame, frame.kind, frame.flags, body.length)
    entry.u8.set(body, entry.bodyStart)
    return entry
  }
  const { kind, id, term, closedMs } = frame
  const result = new ResponseFrame().createWith(frame.flags, body).setReceipt(frame.receiptIn(new ByteRange()))
  return Object.assign(result, { kind, id, term, closedMs })
}

function request(router: Router, bucket: ResolvedBucket, random: SeededRandom, done: Callback<unknown>): void {
  const tag = random.below(40)
  const [key, other] = [0, 1].map(() => toBytes(`{${tag}}${random.below(2)}`)) as [Uint8Array, Uint8Array]
  const value = toBytes(`${random.below(100)}`)
  const options = { timeoutMs: 1000 }
  const draw = random.below(6)
  if (draw < 2) router.get(bucket, key, options, done)
  else if (draw === 2) router.mutate(bucket, { op: 'delete', key, options }, done)
  else if (draw === 3) router.mutate(bucket, { op: 'put', key, value, options: { ...options, ttlMs: 500 } }, done)
  else if (bucket.consistency === 'strong') {
    router.transact(
      bucket,
      [
        { op: 'put', key, value },
        { op: draw === 4 ? 'get' : 'delete', key: other },
      ],
      options,
      done,
    )
  } else {
    router.get(bucket, key, options, (_error, read) =>
      router.mutate(bucket, { op: 'put', key, value, options: { ...options, context: read?.context } }, done),
    )
  }
}

for (const consistency of ['available', 'strong'] as const) {
  test(`Hostile peers: changed entries and results about ${consistency} buckets break no member (slow)`, (t) => {
    const counts = { changes: 0, succeeded: 0, failed: 0 }
    for (let round = 0; round < 2 * scale; round++) {
      const name = `hostile ${consistency} ${seed} ${round}`
      const random = new SeededRandom(name)
      const sim = new ClusterSim({
        seed: name,
        nodes: 4,
        operations: 0,
        faults: [],
        consistency,
        degrades: consistency === 'available',
      })
      const tamperer = new Tamperer(random)
      sim.start()
      sim.pass(1000)
      const { deliver } = sim.network
      sim.network.deliver = (from, to, bytes) => deliver(from, to, tamperer.messageFor(bytes))
      let open = 0
      for (let index = 0; index < 500; index++) {
        open++
        random.pick(sim.nodes).act(({ router }) =>
          request(router, sim.bucket, random, (error) => {
            open--
            counts[error === undefined ? 'succeeded' : 'failed']++
          }),
        )
        sim.pass(random.below(10))
      }
      assert.ok(
        sim.passUntil(() => open === 0, 5000),
        `${name}: ${open} requests have not ended`,
      )
      assert.ok(sim.nodes.every(({ starts }) => starts === 1))
      counts.changes += tamperer.changes
      sim.dispose()
    }
    t.diagnostic(JSON.stringify(counts))
    expectCoverage(t, counts, ['failed', 'succeeded'])
  })
}
