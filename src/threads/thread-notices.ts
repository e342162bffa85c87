/**
 * Brings notices to the watchers of a thread (notices/topic.ts). On a single node they come from the shards.
 * In a cluster they come from the node thread, which collects those of all replicas.
 */
import { FrameKind } from '../batch/frame.ts'
import type { Clock, Random } from '../env.ts'
import { decodeNoticeMessage, frameBytesOf, messageInFrame, writeNoticeFrame } from '../notices/notice-messages.ts'
import { NoticePublisher } from '../notices/publisher.ts'
import { NoticeSubscriber } from '../notices/subscriber.ts'
import type { NoticeSource } from '../notices/topic.ts'
import { queueMicrotask } from '../os/real-time.ts'
import { subscriberOfShards } from '../replication/watch/shard-notices.ts'
import { sendNotice } from '../shard/shard-results.ts'
import { nodeThread } from './request-link.ts'
import type { ThreadLinks } from './thread-links.ts'

export type ThreadNoticesOptions = {
  readonly thread: number
  readonly isMember: boolean
  readonly links: ThreadLinks
  readonly clock: Clock
  readonly random: Random
}

const later = queueMicrotask
const nodeThreadAlone = [nodeThread]

export class ThreadNotices {
  readonly subscriber: NoticeSubscriber<number>
  readonly #options: ThreadNoticesOptions
  /** Set on the node thread, once it has a member. Until then, subscribers repeat their messages. */
  #publisher: NoticePublisher<number> | undefined

  constructor(options: ThreadNoticesOptions) {
    const { isMember, links, clock, random } = options
    this.#options = options
    const send = (_thread: number, message: Uint8Array): void => this.#subscribe(message)
    this.subscriber = isMember
      ? new NoticeSubscriber({ clock, random, later, send, peersOf: () => nodeThreadAlone, isAlive: () => true })
      : subscriberOfShards(links, { clock, random, later })
  }

  /** Makes the node thread serve the notices of its member to all threads. */
  publish(source: NoticeSource): void {
    const { links, clock } = this.#options
    const send = (caller: number, message: Uint8Array): void =>
      caller === nodeThread
        ? this.subscriber.receive(decodeNoticeMessage(message)!)
        : sendNotice(links, caller, message)
    this.#publisher = new NoticePublisher({ source, clock, later, send })
  }

  /** Handles a frame of the kind `subscribe` or `notice`. */
  receive(caller: number, u8: Uint8Array, start: number): void {
    const message = messageInFrame(u8, start)!
    if (message.type === 'notice') this.subscriber.receive(message)
    else this.#publisher?.receive(caller, message)
  }

  tick(): void {
    this.subscriber.tick()
    this.#publisher?.tick()
  }

  #subscribe(message: Uint8Array): void {
    const { thread, links } = this.#options
    if (thread === nodeThread) return this.#publisher?.receive(nodeThread, decodeNoticeMessage(message)!)
    const target = links.beginTo(nodeThread, frameBytesOf(message))
    if (target === undefined) return
    writeNoticeFrame(target, FrameKind.subscribe, message)
    links.commitTo(nodeThread)
  }
}
