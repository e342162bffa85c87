/**
 * Subscribes to the notifications of this node's shards, over their ring buffers
 * (engine/notifications/topic.ts). A key is in one shard, and so are all keys of a prefix that
 * contains a complete hash tag: a part in braces, as in `{user1}:`, which alone decides a key's
 * partition. Any other prefix needs a subscription at every shard.
 */

import { FrameKind } from '../../engine/frames/frame.ts'
import { frameBytesOf, writeNotificationFrame } from '../../engine/notifications/notification-messages.ts'
import { NotificationSubscriber, type NotificationSubscriberOptions } from '../../engine/notifications/subscriber.ts'
import type { Shards } from '../../env.ts'
import { toBytes } from '../../model/redis/binary-text.ts'
import { partitionOfSlot, shardOfPartition, slotOfKey, slotOfTag } from '../../model/slots.ts'

/** Returns the subscriber. The caller must pass it each `notification` frame that a shard sends. */
export function subscriberOfShards(
  shards: Shards,
  options: Pick<NotificationSubscriberOptions<number>, 'clock' | 'random' | 'later'>,
): NotificationSubscriber<number> {
  const all = Array.from({ length: shards.count }, (_, shard) => shard)
  const single = all.map((shard) => [shard])
  return new NotificationSubscriber({
    ...options,
    peersOf: ({ key, isPrefix }) => {
      const slot = (isPrefix ? slotOfTag : slotOfKey)(toBytes(key), 0, key.length)
      // The slot is negative for a prefix without a complete hash tag.
      return slot < 0 ? all : single[shardOfPartition(partitionOfSlot(slot), shards.count)]!
    },
    isAlive: (shard) => shards.isUp(shard),
    send: (shard, message) => {
      const target = shards.isUp(shard) ? shards.begin(shard, frameBytesOf(message)) : undefined
      // The shard is down, or its ring buffer is full. The subscriber sends the message again
      // later.
      if (target === undefined) return
      writeNotificationFrame(target, FrameKind.subscribe, message)
      shards.commit(shard)
    },
  })
}
