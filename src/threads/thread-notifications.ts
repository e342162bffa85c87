/**
 * Brings notifications to the watchers of a thread (engine/notifications/topic.ts). On a single
 * node they come from the shards. In a cluster they come from the node thread, which collects those
 * of all replicas.
 */

import { subscriberOfShards } from '../cluster/watch/shard-notifications.ts'
import { FrameKind } from '../engine/frames/frame.ts'
import {
  decodeNotificationMessage,
  frameBytesOf,
  messageInFrame,
  writeNotificationFrame,
} from '../engine/notifications/notification-messages.ts'
import { NotificationPublisher } from '../engine/notifications/publisher.ts'
import { NotificationSubscriber } from '../engine/notifications/subscriber.ts'
import type { NotificationSource } from '../engine/notifications/topic.ts'
import { sendNotification } from '../engine/shard/shard-responses.ts'
import type { Clock, Random } from '../env.ts'
import { queueMicrotask } from '../os/real-time.ts'
import { nodeThread } from './request-link.ts'
import type { ThreadLinks } from './thread-links.ts'

export type ThreadNotificationsOptions = {
  readonly thread: number
  readonly isMember: boolean
  readonly links: ThreadLinks
  readonly clock: Clock
  readonly random: Random
}

const later = queueMicrotask
const nodeThreadAlone = [nodeThread]

export class ThreadNotifications {
  readonly subscriber: NotificationSubscriber<number>
  readonly #options: ThreadNotificationsOptions
  /** Set on the node thread, once it has a member. Until then, subscribers repeat their messages. */
  #publisher: NotificationPublisher<number> | undefined

  constructor(options: ThreadNotificationsOptions) {
    const { isMember, links, clock, random } = options
    this.#options = options
    const send = (_thread: number, message: Uint8Array): void => this.#subscribe(message)
    this.subscriber = isMember
      ? new NotificationSubscriber({ clock, random, later, send, peersOf: () => nodeThreadAlone, isAlive: () => true })
      : subscriberOfShards(links, { clock, random, later })
  }

  /** Makes the node thread serve the notifications of its member to all threads. */
  publish(source: NotificationSource): void {
    const { links, clock } = this.#options
    const send = (caller: number, message: Uint8Array): void =>
      caller === nodeThread
        ? this.subscriber.receive(decodeNotificationMessage(message)!)
        : sendNotification(links, caller, message)
    this.#publisher = new NotificationPublisher({ source, clock, later, send })
  }

  /** Handles a frame of the kind `subscribe` or `notification`. */
  receive(caller: number, u8: Uint8Array, start: number): void {
    const message = messageInFrame(u8, start)!
    if (message.type === 'notification') this.subscriber.receive(message)
    else this.#publisher?.receive(caller, message)
  }

  tick(): void {
    this.subscriber.tick()
    this.#publisher?.tick()
  }

  #subscribe(message: Uint8Array): void {
    const { thread, links } = this.#options
    if (thread === nodeThread) return this.#publisher?.receive(nodeThread, decodeNotificationMessage(message)!)
    const target = links.beginTo(nodeThread, frameBytesOf(message))
    if (target === undefined) return
    writeNotificationFrame(target, FrameKind.subscribe, message)
    links.commitTo(nodeThread)
  }
}
