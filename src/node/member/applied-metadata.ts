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
const hasOtherMetadata = (topology: Topology, before: Topology | undefined): boolean =>
  metadataFields.some((field) => topology[field] !== before?.[field])
const usersProposalRetryMs = 5_000

export class AppliedMetadata {
  readonly #options: AppliedMetadataOptions
  /** The latest epoch that the node has stored, and the latest that it knows. */
  #topology: Topology | undefined
  #learned: Topology | undefined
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
   * users. Their requests must not reach the cluster.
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

  /** Passes on the buckets and users of an epoch that may not be stored yet. */
  learn(topology: Topology): void {
    const { node, fail } = this.#options
    const before = this.#learned
    this.#learned = topology
    if (!hasOtherMetadata(topology, before)) return
    const isUsed = node.metadata.learn(topology)
    const { usersVersion } = node.metadata
    isUsed.then(() => {
      this.usersVersion = Math.max(this.usersVersion, usersVersion)
    }, fail)
  }

  /** Takes an epoch that is stored. It counts as applied only now, because a restart must not undo it. */
  adopt(topology: Topology): void {
    const { node, drainRequests, fail } = this.#options
    const before = this.#topology
    this.#topology = topology
    if (hasOtherMetadata(topology, before)) {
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
    }
    this.adopted.then(onAdopted, () => {})
  }

  /** Proposes this node's users, such as the admin from its file, if the cluster has none. */
  proposeOwnUsers(nowMs: number): void {
    const { node } = this.#options
    const isDue = this.#learned?.users.length === 0 && node.metadata.hasUsers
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
