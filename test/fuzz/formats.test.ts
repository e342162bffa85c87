/** Fuzzes binary formats: tokens, cursors, dot sets, log groups, control records, logs and ring buffers. */
import assert from 'node:assert/strict'
import { AssertionError } from '../../src/base/assert.ts'
import { SunwiseError } from '../../src/base/errors.ts'
import { SipHash } from '../../src/base/hashing/siphash.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { CursorCodec } from '../../src/cluster/cursor.ts'
import {
  decodeActors,
  decodeCounters,
  decodeSegmentHead,
  decodeTimes,
  encodeActors,
  encodeCounters,
  encodeSegmentHead,
  encodeTimes,
  payloadReader,
} from '../../src/engine/storage/log/log-control.ts'
import {
  groupBytes,
  groupHeaderBytes,
  isGroup,
  retiredSequence,
  retiredSynced,
  retirementMarker,
  retirementMarkerBytes,
  sealGroup,
} from '../../src/engine/storage/log/log-group.ts'
import { recordHeaderBytes } from '../../src/engine/storage/record.ts'
import { contextBytes, decodeContext, encodeSeen, seenBytes, signContext } from '../../src/model/versions/context.ts'
import { DotSet } from '../../src/model/versions/dot-set.ts'
import type { Vector, VectorEntry } from '../../src/model/versions/version-set.ts'
import { createRing, HeaderWord, ringHeaderBytes } from '../../src/threads/ring/ring-buffer.ts'
import { RingConsumer } from '../../src/threads/ring/ring-consumer.ts'
import { RingProducer } from '../../src/threads/ring/ring-producer.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { toBytes } from '../support/bytes.ts'
import { logDirectory, seal } from '../support/engine/sim-store.ts'
import { readLog, StoreFixture } from '../support/engine/store-fixture.ts'
import { sendCopy } from '../support/ring-send.ts'
import { fuzz } from './fuzzing.ts'

const siphash = new SipHash(Uint8Array.from({ length: 16 }, (_, index) => index * 3))
const actors = { lowOf: (index: number) => index * 77, highOf: (index: number) => (index * 0x9e3779b1) >>> 0 }
const equal = (a: Uint8Array, b: Uint8Array): boolean => Buffer.compare(a, b) === 0
const isAmong = (input: Uint8Array, inputs: readonly Uint8Array[]): boolean => inputs.some((one) => equal(one, input))

fuzz('a context is accepted only as it was given out', () => {
  const key = toBytes('user:42')
  const tokenOf = (vector: Vector, dot?: VectorEntry): Uint8Array => {
    const into = new Uint8Array(contextBytes(vector.length, dot === undefined ? 1 : 7))
    const seen = { vector, dot, lastBlindStamp: dot && { timeUs: 1.7e15, id: 5 } }
    encodeSeen(into, 0, 12, seen, actors)
    signContext(siphash, into, seenBytes(seen), 3, key, 0, key.length)
    return into
  }
  const vectors = [[1], [1, 2], [2, 5, 9, 11]].map((all) =>
    all.map((actor) => ({ actor, counter: actor * 2 ** 33 + 1 })),
  )
  const inputs = vectors.flatMap((vector) => [tokenOf(vector), tokenOf(vector, { actor: 2, counter: 2 ** 40 })])
  return {
    inputs,
    check: (input) => {
      const decoded = decodeContext(siphash, input, 3, key, 12)
      if (typeof decoded === 'string') {
        assert.ok(!isAmong(input, inputs), `A genuine context is refused: ${decoded}`)
        return false
      }
      assert.ok(isAmong(input, inputs), 'A forged context was accepted')
      return true
    },
  }
})

fuzz('a cursor is accepted only as it was given out', () => {
  const codec = new CursorCodec(siphash)
  const scopeOf = (bucketId: number) => ({ bucketId, prefix: toBytes('a'), values: false })
  const inputs = [
    codec.encode(scopeOf(3), { partition: 0, after: undefined }),
    codec.encode(scopeOf(3), { partition: 1023, after: toBytes('a') }),
    codec.encode(scopeOf(3), { partition: 7, after: toBytes('a key of some length, with / and %') }),
  ]
  const ofOtherBucket = codec.encode(scopeOf(4), { partition: 1, after: undefined })
  return {
    inputs: [...inputs, ofOtherBucket],
    check: (input) => {
      const isGenuine = isAmong(input, inputs)
      assert.equal(codec.decode(scopeOf(3), input) !== undefined, isGenuine)
      return isGenuine
    },
  }
})

fuzz('a dot set of a partition has one form in bytes, and others are refused', () => {
  const dotSets = [1, 2, 3].map((seed) => {
    const dotSet = new DotSet()
    const random = new SeededRandom(seed)
    for (let dots = 0; dots < 40 * seed; dots++) dotSet.add(random.below(seed), 1 + random.below(120))
    return dotSet
  })
  const table: { low: number; high: number }[] = []
  const indexOf = (low: number, high: number): number => {
    const found = table.findIndex((actor) => actor.low === low && actor.high === high)
    return found >= 0 ? found : table.push({ low, high }) - 1
  }
  return {
    inputs: dotSets.map((dotSet) => dotSet.encode(actors)),
    check: (input) => {
      table.length = 0
      const dotSet = DotSet.decode(input, 0, input.length, indexOf)
      if (typeof dotSet === 'string') {
        assert.equal(table.length, 0, 'Malformed bytes register no actors')
        return false
      }
      const again = dotSet.encode({ lowOf: (index) => table[index]!.low, highOf: (index) => table[index]!.high })
      assert.ok(equal(again, input), 'Decoding and encoding again gives the same bytes')
      return true
    },
  }
})

fuzz('a log group is whole as it was sealed, or none', () => {
  const random = new SeededRandom(4)
  const inputs = [0, 1, 9].map((words) => {
    const u8 = new Uint8Array(groupHeaderBytes + words * 4)
    random.fill(u8)
    sealGroup(u8, new Int32Array(u8.buffer), 0, u8.length, 5 + words, words, 4, 128, seal)
    return u8
  })
  const copy = new Uint8Array(8192)
  const i32 = new Int32Array(copy.buffer)
  return {
    inputs,
    check: (input) => {
      copy.set(input)
      if (!isGroup(copy, i32, 0, input.length, seal)) {
        assert.ok(!isAmong(input, inputs))
        return false
      }
      const bytes = groupBytes(i32, 0)
      assert.ok(bytes >= groupHeaderBytes && bytes <= input.length && bytes % 4 === 0)
      // Bytes after the group do not matter.
      assert.ok(isAmong(input.subarray(0, bytes), inputs), 'A forged group was accepted')
      return true
    },
  }
})

fuzz('a retirement marker stands as it was written, or not at all', () => {
  const inputs = [1, 77, 0x7fff_ffff].map((sequence) =>
    retirementMarker(sequence, { sequence: sequence + 1, bytes: 4096 }, seal),
  )
  const copy = new Uint8Array(8192)
  const i32 = new Int32Array(copy.buffer)
  return {
    inputs,
    check: (input) => {
      copy.fill(0, 0, retirementMarkerBytes)
      copy.set(input)
      const sequence = retiredSequence(copy, i32, 0, seal)
      if (sequence < 0) return false
      assert.ok(
        equal(copy.subarray(0, retirementMarkerBytes), retirementMarker(sequence, retiredSynced(i32, 0), seal)),
        'It is the marker of its sequence',
      )
      return true
    },
  }
})

fuzz('control records of any bytes are decoded within their bounds, or not', () => {
  const head = {
    segmentBytes: 65536,
    previousSequence: 3,
    previousBytes: 4000,
    oldestSequence: 1,
    shard: 1,
    shards: 2,
    partitions: 1024,
  }
  const ids = [1, 2, 3].map((low) => ({ low, high: low * 5 }))
  const counters = [1, 2, 3].map((partition) => ({ partition, actor: 1, counter: partition * 2 ** 34 }))
  const copy = new Uint8Array(8192)
  const i32 = new Int32Array(copy.buffer)
  return {
    inputs: [
      encodeSegmentHead(head),
      encodeActors(0, ids),
      encodeCounters(counters),
      encodeTimes({ horizonMs: 1.6e12, etagsUntilMs: 1.8e12 }),
    ],
    check: (input) => {
      if (input.length < recordHeaderBytes) return false
      copy.set(input)
      // Recovery has checked that the record lies within its group.
      const bytes = input.length & ~3
      i32[0] = bytes
      const payload = bytes - recordHeaderBytes
      const table = decodeActors(payloadReader(copy, i32, 0))
      if (table !== undefined) assert.ok(8 + table.ids.length * 8 <= payload)
      const entries = decodeCounters(payloadReader(copy, i32, 0))
      if (entries !== undefined) {
        assert.ok(4 + entries.length * 12 <= payload)
        for (const { partition, actor, counter } of entries) {
          assert.ok(partition <= 0xffff && actor <= 0xffff && counter >= 0)
        }
      }
      const times = decodeTimes(payloadReader(copy, i32, 0))
      if (times !== undefined) assert.ok(payload >= 16 && Object.values(times).every(Number.isSafeInteger))
      const decoded = decodeSegmentHead(payloadReader(copy, i32, 0))
      assert.equal(decoded !== undefined, payload >= 28)
      return decoded !== undefined
    },
  }
})

fuzz('a log of any bytes gives records that were written, in their order, or LOG_CORRUPT', () => {
  const source = new SimDisk()
  source.makeDirectoryNow(logDirectory)
  const fixture = new StoreFixture(source).open()
  for (let write = 0; write < 24; write++) {
    fixture.put(`key${write % 5}`, toBytes(`value ${write}`), { sync: write % 3 === 0 })
    if (write % 2 === 0) fixture.store.commit()
  }
  fixture.close()
  const [name] = source.listNow(logDirectory)
  const original = source.openNow(`${logDirectory}/${name}`)
  const whole = new Uint8Array(original.sizeNow())
  original.readNow(whole, 0, whole.length, 0)
  const end = whole.findLastIndex((byte) => byte !== 0) + 1
  const written = readLog(source).records.map((record) => Buffer.from(record).toString('latin1'))
  assert.equal(written.length, 24)
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  return {
    inputs: [whole.slice(0, (end + 3) & ~3), whole.slice(0, 600)],
    bytesMax: 8192,
    check: (input, random) => {
      disk.wipe()
      disk.makeDirectoryNow(logDirectory)
      const file = disk.createNow(`${logDirectory}/${name}`)
      if (input.length > 0) file.writeNow(input, 0, input.length, 0)
      const { error, records } = readLog(disk, { salvage: random.chance(1, 4) })
      if (error !== undefined) {
        assert.ok(error instanceof SunwiseError)
        assert.equal(error.code, 'LOG_CORRUPT')
        return false
      }
      let next = 0
      for (const record of records) {
        const text = Buffer.from(record).toString('latin1')
        while (next < written.length && written[next] !== text) next++
        assert.ok(next < written.length, 'Every record was written, and none comes twice or too early')
        next++
      }
      return records.length > 0
    },
  }
})

fuzz('a ring buffer of any bytes is corrupt or gives messages within their bounds', () => {
  const capacityBytes = 512
  const messageBytesMax = 400
  /** Creates a ring buffer whose write position has advanced by `laps` messages. */
  const usedRing = (laps: number) => {
    const region = createRing(capacityBytes)
    const producer = new RingProducer(region, { outboxBytesMax: 4096, messageBytesMax })
    const consumer = new RingConsumer(region, { messageBytesMax })
    for (let lap = 0; lap < laps; lap++) {
      sendCopy(producer, new Uint8Array(80), 0, 80)
      producer.publish()
      consumer.drain(() => {}, 10)
    }
    return { region, producer, consumer }
  }
  const inputs = [0, 3, 5].map((laps) => {
    const { region, producer } = usedRing(laps)
    const random = new SeededRandom(laps)
    for (let message = 0; message < 6; message++) {
      const bytes = new Uint8Array(random.below(laps === 3 ? 300 : 60)).fill(message)
      sendCopy(producer, bytes, 0, bytes.length)
    }
    producer.publish()
    const copy = new Uint8Array(8 + capacityBytes)
    copy[0] = laps
    new DataView(copy.buffer).setInt32(4, new Int32Array(region.buffer)[HeaderWord.write]!, true)
    copy.set(new Uint8Array(region.buffer, ringHeaderBytes), 8)
    return copy
  })
  return {
    inputs,
    bytesMax: 8 + capacityBytes,
    check: (input) => {
      if (input.length < 8) return false
      const { region, consumer } = usedRing(input[0]! & 7)
      new Uint8Array(region.buffer, ringHeaderBytes).set(input.subarray(8))
      new Int32Array(region.buffer)[HeaderWord.write] =
        input[4]! | (input[5]! << 8) | (input[6]! << 16) | (input[7]! << 24)
      let messages = 0
      try {
        consumer.drain((u8, i32, start, bytes) => {
          assert.ok(start % 8 === 0 && bytes >= 0 && bytes <= messageBytesMax)
          assert.ok(start + bytes <= u8.length && u8.length === i32.length * 4)
          messages++
        }, 1000)
      } catch (error) {
        assert.ok(
          error instanceof AssertionError && error.message.startsWith('A ring buffer is corrupt'),
          String(error),
        )
        return false
      }
      return messages > 0
    },
  }
})
