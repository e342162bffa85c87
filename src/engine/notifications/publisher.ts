/**
 * Sends the notifications of a source to subscribers in other threads or on other nodes
 * (subscriber.ts).
 *
 * The publisher never retransmits, so a slow subscriber costs it no memory. A message that cannot
 * be sent is dropped, and the subscriber detects the gap in the numbers. A session ends unless its
 * subscriber renews it, so that a subscriber that has crashed leaves no subscriptions behind.
 */
import {
  encodeNotificationMessage,
  ItemKind,
  messageBytesFull,
  type NotificationItem,
  type NotificationMessage,
  sizeOfItem,
} from './notification-messages.ts'
import type { Later, NotificationListener, NotificationSource, Topic } from './topic.ts'

export type NotificationPublisherOptions<Peer> = {
  readonly source: NotificationSource
  readonly clock: { monotonicMs(): number }
  readonly later: Later
  readonly send: (to: Peer, message: Uint8Array) => void
}

/** A session ends after this time without a message. Its subscriber renews it every second. */
const sessionMsMax = 10_000

class Session<Peer> {
  readonly peer: Peer
  readonly id: number
  sequence = -1
  number = 0
  renewedMs = 0
  readonly subscriptions = new Map<number, Subscription>()
  /** The items of the next notification, and their size. */
  items: NotificationItem[] = []
  bytes = 0

  constructor(peer: Peer, id: number) {
    this.peer = peer
    this.id = id
  }
}

class Subscription implements NotificationListener {
  readonly topic: Topic
  readonly #id: number
  readonly #add: (item: NotificationItem) => void

  constructor({ kind, id, bucketId, key }: NotificationItem, add: (item: NotificationItem) => void) {
    this.topic = { bucketId, key, isPrefix: kind === ItemKind.prefix }
    this.#id = id
    this.#add = add
  }

  changed(key: string): void {
    this.#add({ kind: ItemKind.changed, id: this.#id, bucketId: 0, key })
  }

  reset(): void {
    this.#add({ kind: ItemKind.reset, id: this.#id, bucketId: 0, key: '' })
  }
}

export class NotificationPublisher<Peer> {
  readonly #options: NotificationPublisherOptions<Peer>
  readonly #sessions = new Map<Peer, Session<Peer>>()
  /** The sessions that get a notification at the next `flush`. */
  readonly #due = new Set<Session<Peer>>()

  constructor(options: NotificationPublisherOptions<Peer>) {
    this.#options = options
  }

  /** Handles a subscribe message. */
  receive(from: Peer, { session: id, sequence, items }: NotificationMessage): void {
    if (sequence === 0 && this.#sessions.get(from)?.id !== id) {
      this.#end(from)
      // A new session without topics is how a subscriber closes its previous one.
      if (items.length === 0) return
      this.#sessions.set(from, new Session(from, id))
    }
    const session = this.#sessions.get(from)
    // The session is unknown, for example after a restart of this publisher, or a message of it is
    // missing. The number 0 makes the subscriber start a new session with all its topics.
    if (session?.id !== id || sequence > session.sequence + 1)
      return this.#options.send(
        from,
        encodeNotificationMessage({ type: 'notification', session: id, sequence, number: 0, items: [] }),
      )
    session.renewedMs = this.#options.clock.monotonicMs()
    this.#setDue(session)
    // A retransmitted message gets a response, but its items are not applied again.
    if (sequence <= session.sequence) return
    session.sequence = sequence
    const add = this.#add.bind(this, session)
    for (const item of items) {
      this.#remove(session, item.id)
      if (item.kind === ItemKind.remove) continue
      const subscription = new Subscription(item, add)
      session.subscriptions.set(item.id, subscription)
      this.#options.source.subscribe(subscription.topic, subscription)
    }
  }

  /** Sends the notifications that are due. It runs through `later`, but may be called at any time. */
  readonly flush = (): void => {
    if (this.#due.size > 0) for (const session of this.#due) this.#send(session)
  }

  tick(): void {
    if (this.#sessions.size === 0) return
    const nowMs = this.#options.clock.monotonicMs()
    for (const { peer, renewedMs } of this.#sessions.values()) if (nowMs - renewedMs > sessionMsMax) this.#end(peer)
  }

  #add(session: Session<Peer>, item: NotificationItem): void {
    session.items.push(item)
    session.bytes += sizeOfItem(item)
    if (session.bytes >= messageBytesFull) this.#send(session)
    else this.#setDue(session)
  }

  #setDue(session: Session<Peer>): void {
    if (this.#due.size === 0) this.#options.later(this.flush)
    this.#due.add(session)
  }

  #send(session: Session<Peer>): void {
    const { id, sequence, items } = session
    this.#due.delete(session)
    session.items = []
    session.bytes = 0
    const number = ++session.number
    const message = encodeNotificationMessage({ type: 'notification', session: id, sequence, number, items })
    this.#options.send(session.peer, message)
  }

  #remove({ subscriptions }: Session<Peer>, id: number): void {
    const subscription = subscriptions.get(id)
    subscriptions.delete(id)
    if (subscription !== undefined) this.#options.source.unsubscribe(subscription.topic, subscription)
  }

  #end(peer: Peer): void {
    const session = this.#sessions.get(peer)
    if (session === undefined) return
    for (const id of session.subscriptions.keys()) this.#remove(session, id)
    this.#sessions.delete(peer)
    this.#due.delete(session)
  }
}
