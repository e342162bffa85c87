/**
 * Checks ThreadLinks against the contract of `Shards` in env.ts. All ends live on this thread,
 * which makes no difference to the ring buffers.
 */
import type { TestContext } from 'node:test'
import { ThreadLimits } from '../../src/config.ts'
import { createBellPorts, Doorbell } from '../../src/threads/doorbell.ts'
import { createRing } from '../../src/threads/ring/ring-buffer.ts'
import { ThreadLinks, threadOfShard } from '../../src/threads/thread-links.ts'
import { type ShardsUnderTest, shardsSuite } from '../conformance/shards-suite.ts'

const shardCount = 3
const always = (): boolean => true

function underTest(t: TestContext): ShardsUnderTest {
  const bells: Doorbell[] = []
  t.after(() => {
    for (const bell of bells) bell[Symbol.dispose]()
  })
  const bellOf = (): Doorbell => {
    const bell = new Doorbell()
    bells.push(bell)
    bell.onWake(() => {})
    return bell
  }
  const front = new ThreadLinks(shardCount, bellOf(), always)
  const lengths = new Map<number, number>()
  let responses: Uint8Array[] = []
  front.handle(
    () => {},
    (u8, i32, start) => responses.push(u8.slice(start, start + lengths.get(i32[(start >>> 2) + 1]!)!)),
    () => {},
  )
  const taken: Uint8Array[][] = []
  const workers: ThreadLinks[] = []
  const bringUp = (shard: number): void => {
    const worker = new ThreadLinks(shardCount, bellOf(), always)
    taken[shard] = []
    worker.handle(
      (_thread, u8, _i32, start, bytes) => taken[shard]!.push(u8.slice(start, start + bytes)),
      () => {},
      () => {},
    )
    const toWorker = createRing(ThreadLimits.ringBytes)
    const toFront = createRing(ThreadLimits.ringBytes)
    const [portOfFront, portOfWorker] = createBellPorts()
    front.connect({ peer: threadOfShard(shard), outgoing: toWorker, incoming: toFront, port: portOfFront })
    worker.connect({ peer: 0, outgoing: toFront, incoming: toWorker, port: portOfWorker })
    workers[shard] = worker
  }
  for (let shard = 0; shard < shardCount; shard++) bringUp(shard)
  return {
    shards: front,
    take: (shard) => {
      while (workers[shard]!.drain(always) > 0);
      return taken[shard]!.splice(0)
    },
    endIteration: () => front.publish(),
    respond: (shard, frame) => {
      const worker = workers[shard]!
      const target = worker.beginResponse(0, frame.length)
      if (target === undefined) return false
      target.u8.set(frame, target.start)
      lengths.set(target.i32[(target.start >>> 2) + 1]!, frame.length)
      worker.commitResponse(0)
      worker.publish()
      return true
    },
    takeResponses: () => {
      while (front.drain(always) > 0);
      const all = responses
      responses = []
      return all
    },
    takeDown: (shard) => front.disconnect(threadOfShard(shard)),
    bringUp,
    tooManyBytes: ThreadLimits.ringBytes + ThreadLimits.ringOutboxBytesMax + 8 * 1024 * 1024,
  }
}

shardsSuite('ThreadLinks', underTest)
