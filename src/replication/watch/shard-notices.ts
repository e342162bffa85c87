/** The notices of all shards of this node (notices/topic.ts). */
import { FrameKind } from '../../batch/frame.ts'
import type { Shards } from '../../env.ts'
import { frameBytesOf, writeNoticeFrame } from '../../notices/notice-messages.ts'
import { NoticeSubscriber, type NoticeSubscriberOptions } from '../../notices/subscriber.ts'

/** Pass it the shards' frames of the kind `notice`. */
export function subscriberOfShards(
  shards: Shards,
  options: Pick<NoticeSubscriberOptions<number>, 'clock' | 'random' | 'later'>,
): NoticeSubscriber<number> {
  const all = Array.from({ length: shards.count }, (_, shard) => shard)
  return new NoticeSubscriber({
    ...options,
    peersOf: () => all,
    isAlive: (shard) => shards.isUp(shard),
    send: (shard, message) => {
      const target = shards.isUp(shard) ? shards.begin(shard, frameBytesOf(message)) : undefined
      if (target === undefined) return
      writeNoticeFrame(target, FrameKind.subscribe, message)
      shards.commit(shard)
    },
  })
}
