/**
 * The estimated size of each bucket, in shared memory. The node thread writes it, and the threads
 * that serve clients read it. So the routes of buckets wait for no other thread and no other node.
 */
import { SharedText } from '../../../base/memory/shared-text.ts'
import type { BucketSize } from '../../../cluster/status.ts'
import { ClusterLimits } from '../../../config.ts'

type Size = Pick<BucketSize, 'keys' | 'bytes'>
type Row = readonly [name: string, keys: number, bytes: number]

/** The text is a JSON array of rows. 64 bytes are ample for the numbers and punctuation of each. */
const memoryBytes = ClusterLimits.bucketsMax * (ClusterLimits.bucketNameBytesMax + 64)

export class SharedSizes {
  readonly memory: SharedArrayBuffer
  readonly #shared: SharedText
  /** The text that this object has last written or read. */
  #text = ''
  #sizes = new Map<string, Size>()

  constructor(memory = new SharedArrayBuffer(memoryBytes)) {
    this.memory = memory
    this.#shared = new SharedText(memory, 0)
  }

  write(sizes: readonly BucketSize[]): void {
    const text = JSON.stringify(sizes.map(({ name, keys, bytes }): Row => [name, keys, bytes]))
    if (text !== this.#text) this.#shared.write(text)
    this.#text = text
  }

  /** Returns the sizes by the name of the bucket. The map is empty if the node has no estimates. */
  read(): ReadonlyMap<string, Size> {
    const text = this.#shared.read() ?? this.#text
    if (text !== this.#text)
      this.#sizes = new Map((JSON.parse(text) as Row[]).map(([name, keys, bytes]) => [name, { keys, bytes }]))
    this.#text = text
    return this.#sizes
  }
}
