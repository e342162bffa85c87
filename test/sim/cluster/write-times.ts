/**
 * Learns the timestamp of each last-write-wins write from messages between nodes. The checkers have
 * no other source for it.
 */
import { partitionOfKey } from '../../../src/cluster/slots.ts'
import { decodePeerMessage, PeerMessageType } from '../../../src/replication/replica/peer-message.ts'
import { dataBodyStart } from '../../../src/replication/replica/peer-network.ts'
import { ActorRegistry } from '../../../src/versions/actor-registry.ts'
import { decodeSet } from '../../../src/versions/set-codec.ts'
import { digest, digestText } from '../../../src/versions/version-set.ts'
import type { WriteRecord } from './history.ts'
import { Channel } from './message-tap.ts'

export class WriteTimes {
  readonly #writes: readonly WriteRecord[]
  readonly #numberOf: (value: Uint8Array) => number
  readonly #actors = new ActorRegistry()
  /**
   * Deletes by partition and ETag. A delete has no value to identify it, but dots are unique within
   * a partition.
   */
  readonly #deletes = new Map<string, WriteRecord>()
  readonly #timesOfDeletes = new Map<string, number>()

  /** `numberOf` returns the id of the write that created a value. */
  constructor(writes: readonly WriteRecord[], numberOf: (value: Uint8Array) => number) {
    this.#writes = writes
    this.#numberOf = numberOf
  }

  /** Reads the timestamps in a message between two nodes. */
  noteMessage(bytes: Uint8Array): void {}

  /** Records an acknowledged delete. */
  noteDelete(write: WriteRecord, etag: string): void {
    const key = write.key.slice(write.space.prefix.length)
    const name = `${partitionOfKey(new TextEncoder().encode(key))} ${etag}`
    this.#deletes.set(name, write)
    write.timeMs = this.#timesOfDeletes.get(name)
  }
}
