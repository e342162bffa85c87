import { toBytes } from '../../model/redis/binary-text.ts'
import type { DataCommand } from '../../model/redis/command.ts'
import { runCommands } from '../../model/redis/command-sequence.ts'
import { Keyspace } from '../../model/redis/keyspace.ts'
import { Refusal, type Reply } from '../../model/redis/reply.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import type { Content } from '../../model/versions/mutation.ts'
import type { RedisClient } from './client.ts'
import { type DataCommandGroup, fetchKeys, keyspaceOptionsOf, nothingWatched, type WorkLimit } from './command-group.ts'
import { writeInParts } from './parts.ts'
import { expiryOptionsOf, writeOptionsOf } from './store-options.ts'

/** True for DEL and UNLINK. */
const isDelete = ({ acrossSlots }: DataCommand): boolean => acrossSlots === 'sum'

/**
 * The keyspace of an available bucket. It refuses a write that depends on the stored value, such as
 * INCR, because another client could change the value between the read and the write. Only a delete
 * may read its keys, to count them for its reply.
 */
class BlindKeyspace extends Keyspace {
  #isBlind = false

  override run(command: DataCommand, args: readonly string[], replyBytesMax?: number): Reply {
    this.#isBlind = command.role === 'write' && !isDelete(command)
    return super.run(command, args, replyBytesMax)
  }

  protected override find(key: string): Content | undefined {
    if (this.#isBlind) throw needsStrongBucket
    return super.find(key)
  }
}

export const needsStrongBucket = new Refusal(
  'ERR the bucket of this database is available, not strong. It allows only reads, DEL, MSET, and SET without ' +
    'conditions. SELECT another database, or delete the bucket and create it with --consistency strong',
  'bucket_kind',
)

export async function writeAvailable(
  client: RedisClient,
  bucket: ResolvedBucket,
  group: DataCommandGroup,
  limit: WorkLimit,
): Promise<readonly Reply[]> {
  if (group.watched.length > 0) throw needsStrongBucket
  const { router } = client.server.services
  const contents = await fetchKeys(client, bucket, group.calls, nothingWatched, limit)
  const options = keyspaceOptionsOf(client, limit, (key) => contents.get(key))
  const keyspace = new BlindKeyspace({ ...options, valueBytesMax: bucket.valueBytesMax, ttlMs: bucket.ttlMs })
  const replies = runCommands(keyspace, group)
  if (replies.length === 0) return replies
  // A key that looks absent is deleted too, because an earlier write of it may still be on its way.
  const deleted = group.calls.slice(0, replies.length).flatMap(({ command, keys }) => (isDelete(command) ? keys : []))
  const changes = new Map([...deleted.map((key) => [key, undefined] as const), ...keyspace.changes])
  await writeInParts(client, [...changes], ([key, content], done) => {
    // The keyspace has already applied the bucket's default time to live.
    const options = {
      ...writeOptionsOf(client),
      ...(content && { contentType: content.contentType, ...expiryOptionsOf(content.expiresAtMs) }),
    }
    const op = content === undefined ? 'delete' : 'put'
    router.mutate(bucket, { op, key: toBytes(key), value: content?.value, options }, done)
  })
  return replies
}
