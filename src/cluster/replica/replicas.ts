/** Returns the `Replica` (replica.ts) of any node. */
import { OwnReplica, type OwnReplicaOptions } from './own-replica.ts'
import { RemoteReplica, type RemoteReplicaOptions } from './remote-replica.ts'
import type { Replica } from './replica.ts'

export type ReplicasOptions = OwnReplicaOptions & RemoteReplicaOptions & { readonly self: string }

/** The cache is cleared at this size, which is far more nodes than a cluster has at one time. */
const knownMax = 1024

export class Replicas {
  readonly own: OwnReplica
  readonly #options: ReplicasOptions
  readonly #known = new Map<string, Replica>()

  constructor(options: ReplicasOptions) {
    this.own = new OwnReplica(options)
    this.#options = options
  }

  of(node: string): Replica {
    let replica = this.#known.get(node)
    if (replica !== undefined) return replica
    if (this.#known.size === knownMax) this.#known.clear()
    replica = node === this.#options.self ? this.own : new RemoteReplica(node, this.#options)
    this.#known.set(node, replica)
    return replica
  }
}
