/**
 * Lets the watchers of a cluster member learn of changes on any node
 * (engine/notifications/topic.ts). It runs on the node thread, and has two roles:
 *
 * - It subscribes to each topic of this node's watchers at every node that holds a replica which
 *   reads of the bucket may use. One replica would not be enough, because it may miss a write.
 * - It serves such subscriptions, from any node, with the notifications of this node's shards.
 */
import type { Topology } from '../../cluster/topology/topology.ts'
import { Limits } from '../../config.ts'
import { decodeNotificationMessage, messageInFrame } from '../../engine/notifications/notification-messages.ts'
import { NotificationPublisher } from '../../engine/notifications/publisher.ts'
import { NotificationSubscriber } from '../../engine/notifications/subscriber.ts'
import type { Later, NotificationSource, Topic } from '../../engine/notifications/topic.ts'
import type { Clock, Random, Shards } from '../../env.ts'
import type { ReplicaMap, ScopeKind } from '../replica/replica-map.ts'
import { subscriberOfShards } from './shard-notifications.ts'

export type MemberNotificationsOptions = {
  readonly self: string
  readonly clock: Clock
  readonly random: Random
  readonly defer: Later
  readonly shards: Shards
  readonly replicaMap: () => Pick<ReplicaMap, 'writersOf' | 'isAlive'>
  /** Returns which replicas the reads of a bucket use. Undefined if there is no such bucket. */
  readonly readScopeOf: (bucketId: number) => ScopeKind | undefined
  readonly send: (nodeId: string, message: Uint8Array) => void
}

export class MemberNotifications {
  readonly #options: MemberNotificationsOptions
  readonly #shards: NotificationSubscriber<number>
  readonly #publisher: NotificationPublisher<string>
  readonly #nodes: NotificationSubscriber<string>
  /** For each scope, the nodes that hold any partition in it. Cached until the topology changes. */
  readonly #replicas = new Map<ScopeKind, readonly string[]>()

  constructor(options: MemberNotificationsOptions) {
    const { self, clock, random, defer: later } = options
    this.#options = options
    const send = (nodeId: string, message: Uint8Array): void =>
      nodeId === self ? void this.receive(self, message) : options.send(nodeId, message)
    this.#shards = subscriberOfShards(options.shards, { clock, random, later })
    this.#publisher = new NotificationPublisher({ source: this.#shards, clock, later, send })
    const isAlive = (nodeId: string): boolean => options.replicaMap().isAlive(nodeId)
    this.#nodes = new NotificationSubscriber({
      clock,
      random,
      later,
      send,
      isAlive,
      peersOf: (topic) => this.#replicasOf(topic),
    })
  }

  get source(): NotificationSource {
    return this.#nodes
  }

  /** Handles a message of a node. Returns false if it is malformed. */
  receive(from: string, bytes: Uint8Array): boolean {
    const message = decodeNotificationMessage(bytes)
    if (message?.type === 'subscribe') this.#publisher.receive(from, message)
    else if (message !== undefined) this.#nodes.receive(message)
    return message !== undefined
  }

  /** Handles a notification of a shard. */
  receiveFrame(u8: Uint8Array, start: number): void {
    this.#shards.receive(messageInFrame(u8, start)!)
  }

  /**
   * Adopts a new topology. After a move, reads use other replicas, whose data may differ without
   * any notification. So all topics are reset if a partition has entered another stage of its move
   * since the topology `before`.
   */
  adopt({ partitions }: Topology, before: Topology | undefined): void {
    this.#replicas.clear()
    this.#nodes.refresh(partitions.some(({ since }) => since > (before?.epoch ?? 0)))
  }

  tick(): void {
    this.#shards.tick()
    this.#publisher.tick()
    this.#nodes.tick()
  }

  #replicasOf({ bucketId }: Topic): readonly string[] {
    const scope = this.#options.readScopeOf(bucketId)
    if (scope === undefined) return []
    if (!this.#replicas.has(scope)) {
      const replicaMap = this.#options.replicaMap()
      // The writers include the readers, and during a move also the new replicas that reads will
      // switch to.
      const groups = Array.from({ length: Limits.partitions }, (_, partition) => replicaMap.writersOf(partition, scope))
      this.#replicas.set(scope, [...new Set(groups.flat(2))])
    }
    return this.#replicas.get(scope)!
  }
}
