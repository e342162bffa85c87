/** Passes the buckets and users of each epoch to the threads of a member, and tracks what they use. */

import type { SunwiseError } from '../../base/errors.ts'
import type { Topology } from '../../cluster/topology/topology.ts'
import type { Node } from '../node.ts'

export type AppliedMetadataOptions = {
  readonly node: Node
  /** Whether the node started with the metadata of some epoch of its cluster. */
  readonly hasClusterMetadata: boolean
  /** Handles the requests that wait in the ring buffers. */
  readonly drainRequests: () => void
  readonly fail: (error: unknown) => void
}

const metadataFields = [
  'clusterVersion',
  'replicationFactor',
  'buckets',
  'redisBucket',
  'etagBase',
  'users',
  'tokens',
] as const
const usersProposalRetryMs = 5_000

export class AppliedMetadata {
  readonly #options: AppliedMetadataOptions
  #topology: Topology | undefined
  /** The latest epoch whose metadata the workers use, and the latest that all threads use. */
  #workersEpoch = 0
  #epoch = 0
  readonly #firstApplied = Promise.withResolvers<void>()
  /** When the node may next propose its users to a cluster that has none. */
  #nextUsersProposalMs = 0
  /** Resolves when the catalog has the latest metadata and all threads use it. */
  adopted: Promise<void> = Promise.resolve()
  /**
   * False while a joining node has its cluster's topology, but its threads still use the node's own
   * users and its own bucket for Redis database 0. Their requests must not reach the cluster.
   */
  hasClusterMetadata: boolean
  /** The version of the users that all workers use. */
  usersVersion: number

  constructor(options: AppliedMetadataOptions) {
    this.#options = options
    this.hasClusterMetadata = options.hasClusterMetadata
    this.usersVersion = options.node.metadata.usersVersion
  }

  /** The latest epoch that all threads use. */
  get epoch(): number {
    if (this.#options.node.workers.hasApplicationMetadata) this.#epoch = this.#workersEpoch
    return this.#epoch
  }

  /** Runs an action as soon as `hasClusterMetadata` holds. */
  withClusterMetadata(action: () => void): void {
    if (this.hasClusterMetadata) action()
    else void this.#firstApplied.promise.then(action)
  }

  adopt(topology: Topology): void {
    const { node, drainRequests, fail } = this.#options
    const before = this.#topology
    this.#topology = topology
    if (metadataFields.some((field) => topology[field] !== before?.[field])) {
      this.adopted = node.metadata.adopt(topology)
      this.adopted.catch(fail)
    }
    const onAdopted = (): void => {
      // Workers checked the waiting requests against the old metadata. Handle these requests now,
      // while `hasClusterMetadata` is still false and refuses them.
      if (!this.hasClusterMetadata) drainRequests()
      this.#workersEpoch = topology.epoch
      this.hasClusterMetadata = true
      this.#firstApplied.resolve()
      this.usersVersion = node.metadata.usersVersion
    }
    this.adopted.then(onAdopted, () => {})
  }

  /** Proposes this node's users, such as the admin from its file, if the cluster has none. */
  proposeOwnUsers(nowMs: number): void {
    const { node } = this.#options
    const isDue = this.#topology?.users.length === 0 && node.metadata.hasUsers
    if (!isDue || nowMs < this.#nextUsersProposalMs) return
    if (this.#nextUsersProposalMs === 0) node.logger.emit('users.proposed', {})
    this.#nextUsersProposalMs = Number.POSITIVE_INFINITY
    node.metadata
      .proposeOwnUsers()
      .catch(({ message: error }: SunwiseError) =>
        node.logger.emit('node.error', { what: 'the other members have no users yet, and stay open', error }),
      )
      .finally(() => {
        this.#nextUsersProposalMs = node.time.clock.monotonicMs() + usersProposalRetryMs
      })
  }
}
