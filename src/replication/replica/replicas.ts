/** Returns the `Replica` (replica.ts) of any node. */
import { OwnReplica, type OwnReplicaOptions } from './own-replica.ts'
import { RemoteReplica, type RemoteReplicaOptions } from './remote-replica.ts'
import type { Replica } from './replica.ts'

export type ReplicasOptions = OwnReplicaOptions & RemoteReplicaOptions & { readonly self: string }

export class Replicas {
  readonly own: OwnReplica
  readonly #options: ReplicasOptions

  constructor(options: ReplicasOptions) {
    this.own = new OwnReplica(options)
    this.#options = options
  }

  of(node: string): Replica {
    return node === this.#options.self ? this.own : this.remote(node)
  }

  remote(node: string): RemoteReplica {
    return new RemoteReplica(node, this.#options)
  }
}
