/**
 * Subscribes to topics at several publishers (publisher.ts), over links that may lose messages. It
 * guarantees that each change is followed by its notification or by a reset (topic.ts). It has one
 * session with each publisher, and the listeners of one topic share a subscription.
 *
 * A session has one subscribe message in flight, and repeats it until a notification confirms it.
 * It sends one at least every second, and the publisher responds to each. So a lost notification
 * shows as a gap in the numbers within that time, even if no further key changes. The session then
 * restarts, and the publisher resets each topic, as it does for any new subscription.
 *
 * Listeners also get a reset when a publisher stops responding. They then read again, and so find
 * out whether they still can.
 *
 * A reset waits briefly until all publishers have confirmed the topic. Otherwise each confirmation
 * would cause its own reset, and a watcher would list its keys once for each publisher.
 */
import type { Random } from '../../env.ts'
import {
  encodeNotificationMessage,
  ItemKind,
  messageBytesFull,
  type NotificationItem,
  type NotificationMessage,
  sizeOfItem,
} from './notification-messages.ts'
import type { Later, NotificationListener, NotificationSource, Topic } from './topic.ts'

export type NotificationSubscriberOptions<Peer> = {
  readonly clock: { monotonicMs(): number }
  readonly random: Pick<Random, 'u32'>
  readonly later: Later
  /** Returns the publishers of a topic. Call `refresh` when that changes. */
  readonly peersOf: (topic: Topic) => readonly Peer[]
  /** Returns false for a publisher that is known to be down. Resets do not wait for it. */
  readonly isAlive: (peer: Peer) => boolean
  readonly send: (to: Peer, message: Uint8Array) => void
}

const renewMs = 1000
/** A publisher that has not responded for this long is silent. */
const silentMs = 3000
/** The longest time that a reset waits for other publishers. */
const confirmMsMax = 1000
const never = Number.POSITIVE_INFINITY

/** The subscription that all listeners of one topic share. */
type Shared<Peer> = {
  readonly id: number
  readonly topic: Topic
  readonly listeners: Set<NotificationListener>
  peers: readonly Peer[]
  /** Whether the listeners have had their first reset. */
  isActive: boolean
}

class Session<Peer> {
  readonly peer: Peer
  id = 0
  sequence = -1
  number = 0
  readonly topics = new Set<Shared<Peer>>()
  /** The topics that were not sent yet, and those that the publisher has not confirmed by a reset. */
  unsent = new Set<Shared<Peer>>()
  unconfirmed = new Set<Shared<Peer>>()
  /** The ids of removed topics that the publisher still has. */
  removed: number[] = []
  inFlight: Uint8Array | undefined = undefined
  sentMs = 0
  /** When the message in flight was first sent. */
  awaitedSinceMs = never
  isSilent = false

  constructor(peer: Peer) {
    this.peer = peer
  }
}

const nameOf = ({ bucketId, key, isPrefix }: Topic): string => `${bucketId}${isPrefix ? '*' : '='}${key}`

export class NotificationSubscriber<Peer> implements NotificationSource {
  readonly #options: NotificationSubscriberOptions<Peer>
  readonly #byName = new Map<string, Shared<Peer>>()
  readonly #byId = new Map<number, Shared<Peer>>()
  readonly #sessions = new Map<Peer, Session<Peer>>()
  /** The topics whose listeners must get a reset, with the latest time for it. */
  readonly #resets = new Map<Shared<Peer>, number>()
  #lastId = 0
  #isFlushDue = false

  constructor(options: NotificationSubscriberOptions<Peer>) {
    this.#options = options
  }

  subscribe(topic: Topic, listener: NotificationListener): void {
    const present = this.#byName.get(nameOf(topic))
    present?.listeners.add(listener)
    // A listener that joins an active subscription needs its own first reset.
    if (present !== undefined) return present.isActive ? listener.reset() : undefined
    do this.#lastId = (this.#lastId + 1) % 2 ** 30
    while (this.#byId.has(this.#lastId))
    const shared = { id: this.#lastId, topic, listeners: new Set([listener]), peers: [], isActive: false }
    this.#byName.set(nameOf(topic), shared)
    this.#byId.set(shared.id, shared)
    this.#setPeers(shared, this.#options.peersOf(topic))
    if (!this.#isAwaited(shared)) this.#reset(shared)
  }

  unsubscribe(topic: Topic, listener: NotificationListener): void {
    const shared = this.#byName.get(nameOf(topic))!
    shared.listeners.delete(listener)
    if (shared.listeners.size > 0) return
    this.#byName.delete(nameOf(topic))
    this.#byId.delete(shared.id)
    this.#resets.delete(shared)
    this.#setPeers(shared, [])
  }

  /**
   * Call this when `peersOf` has changed. `mayDiffer` means that the new publishers may have other
   * data than the old ones, and resets all topics.
   */
  refresh(mayDiffer: boolean): void {
    for (const shared of this.#byId.values()) {
      this.#setPeers(shared, this.#options.peersOf(shared.topic))
      if (mayDiffer) this.#reset(shared)
    }
  }

  /** Handles a notification. */
  receive({ session: id, sequence, number, items }: NotificationMessage): void {
    const session = this.#sessions.values().find((each) => each.id === id)
    if (session === undefined) return
    // A notification was lost, or the publisher does not know the session. Changes may be missing.
    if (number !== session.number + 1) return this.#start(session)
    session.number = number
    session.isSilent = false
    if (sequence === session.sequence && session.inFlight !== undefined) {
      session.inFlight = undefined
      session.awaitedSinceMs = never
      if (session.unsent.size + session.removed.length > 0) this.#flushLater()
    }
    for (const { kind, id, key } of items) {
      const shared = this.#byId.get(id)
      if (shared === undefined) continue
      if (kind === ItemKind.changed) for (const listener of shared.listeners) listener.changed(key)
      else {
        session.unconfirmed.delete(shared)
        this.#reset(shared)
      }
    }
  }

  /** Call this at least every half second. */
  tick(): void {
    if (this.#byId.size === 0) return
    const nowMs = this.#options.clock.monotonicMs()
    for (const session of this.#sessions.values()) {
      if (!session.isSilent && nowMs - session.awaitedSinceMs >= silentMs) {
        session.isSilent = true
        for (const shared of session.topics) this.#reset(shared)
      }
      if (nowMs - session.sentMs >= renewMs) this.#send(session)
    }
    for (const [shared, dueMs] of this.#resets) if (nowMs >= dueMs || !this.#isAwaited(shared)) this.#resetNow(shared)
  }

  #setPeers(shared: Shared<Peer>, peers: readonly Peer[]): void {
    const before = shared.peers
    shared.peers = peers
    for (const peer of before) if (!peers.includes(peer)) this.#remove(this.#sessions.get(peer)!, shared)
    for (const peer of peers) if (!before.includes(peer)) this.#add(peer, shared)
  }

  #add(peer: Peer, shared: Shared<Peer>): void {
    const session = this.#sessions.get(peer) ?? this.#open(peer)
    for (const set of [session.topics, session.unsent, session.unconfirmed]) set.add(shared)
    this.#flushLater()
  }

  #remove(session: Session<Peer>, shared: Shared<Peer>): void {
    session.topics.delete(shared)
    session.unconfirmed.delete(shared)
    if (!session.unsent.delete(shared)) session.removed.push(shared.id)
    this.#flushLater()
  }

  #open(peer: Peer): Session<Peer> {
    const session = new Session(peer)
    this.#sessions.set(peer, session)
    this.#start(session)
    return session
  }

  /** Starts or restarts a session. The new id makes the publisher drop the previous subscriptions. */
  #start(session: Session<Peer>): void {
    session.id = this.#options.random.u32()
    session.sequence = -1
    session.number = 0
    session.unsent = new Set(session.topics)
    session.unconfirmed = new Set(session.topics)
    session.removed = []
    session.inFlight = undefined
    this.#flushLater()
  }

  #flushLater(): void {
    if (!this.#isFlushDue) this.#options.later(this.#flush)
    this.#isFlushDue = true
  }

  readonly #flush = (): void => {
    // `#close` requests a flush. The flag is cleared only afterwards, so that none is scheduled.
    for (const session of this.#sessions.values()) {
      if (session.topics.size === 0) this.#close(session)
    }
    this.#isFlushDue = false
    for (const session of this.#sessions.values()) {
      if (session.inFlight === undefined && session.unsent.size + session.removed.length > 0) this.#send(session)
    }
  }

  /** Ends a session that has no topics, by sending the empty first message of a new one. */
  #close(session: Session<Peer>): void {
    this.#sessions.delete(session.peer)
    this.#start(session)
    this.#send(session)
  }

  #send(session: Session<Peer>): void {
    session.inFlight ??= encodeNotificationMessage({
      type: 'subscribe',
      session: session.id,
      sequence: ++session.sequence,
      number: 0,
      items: takeItems(session),
    })
    session.sentMs = this.#options.clock.monotonicMs()
    session.awaitedSinceMs = Math.min(session.awaitedSinceMs, session.sentMs)
    this.#options.send(session.peer, session.inFlight)
  }

  /** Whether a publisher that responds has yet to confirm the topic. */
  #isAwaited(shared: Shared<Peer>): boolean {
    return shared.peers.some((peer) => {
      const { unconfirmed, isSilent } = this.#sessions.get(peer)!
      return unconfirmed.has(shared) && !isSilent && this.#options.isAlive(peer)
    })
  }

  #reset(shared: Shared<Peer>): void {
    if (!this.#isAwaited(shared)) this.#resetNow(shared)
    else if (!this.#resets.has(shared)) this.#resets.set(shared, this.#options.clock.monotonicMs() + confirmMsMax)
  }

  #resetNow(shared: Shared<Peer>): void {
    this.#resets.delete(shared)
    shared.isActive = true
    for (const listener of shared.listeners) listener.reset()
  }
}

/**
 * Takes the changes of a session's topics that fit into one message. Removals come first: a topic
 * may have been removed and added again under the same id, and must end up subscribed.
 */
function takeItems<Peer>({ removed, unsent }: Session<Peer>): NotificationItem[] {
  const items: NotificationItem[] = removed.splice(0).map((id) => ({ kind: ItemKind.remove, id, bucketId: 0, key: '' }))
  let bytes = 0
  for (const shared of unsent) {
    if (bytes >= messageBytesFull) break
    const { bucketId, key, isPrefix } = shared.topic
    const item = { kind: isPrefix ? ItemKind.prefix : ItemKind.key, id: shared.id, bucketId, key }
    unsent.delete(shared)
    items.push(item)
    bytes += sizeOfItem(item)
  }
  return items
}
