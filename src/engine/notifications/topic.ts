/**
 * The interfaces by which watchers (cluster/watch/watcher.ts) learn which keys have changed. A
 * **topic** is a key or a prefix in a bucket. A **notification** names changed keys of topics,
 * without their values. If notifications may have been lost, a listener gets a **reset** instead,
 * and must read its keys again. Notifications travel in up to three hops:
 *
 *     shard -> node thread of the replica -> node thread of the watcher -> thread of the watcher
 *
 * The shard matches changed keys against the topics (topic-table.ts). Each hop has a publisher at
 * its start (publisher.ts), and a subscriber at its end (subscriber.ts). Both the table and a
 * subscriber are a `NotificationSource`.
 *
 * Keys are binary text here, with one character for each byte (`keyText`).
 */

export type Topic = { readonly bucketId: number; readonly key: string; readonly isPrefix: boolean }

export type NotificationListener = {
  /** A replica has stored a new record of the key. Its value may be the same as before. */
  changed(key: string): void
  /** Any key may have changed without a notification. The first call means that the subscription is active. */
  reset(): void
}

/** A source may call a listener before `subscribe` returns. A listener has one topic, and subscribes once. */
export type NotificationSource = {
  subscribe(topic: Topic, listener: NotificationListener): void
  unsubscribe(topic: Topic, listener: NotificationListener): void
}

/** Calls `run` soon after the current code has returned, so that all changes until then can share one message. */
export type Later = (run: () => void) => void
