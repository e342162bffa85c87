/**
 * Completes the transactions that were in progress when a member's files were backed up
 * (replication/strong/leader.ts). No leader will do that for the restored node. If it founded a
 * cluster later, a leader would do it too late, and replace newer values.
 */
import { Limits } from '../config.ts'
import type { LocalShards } from '../replication/replica/local-shards.ts'
import type { Bucket } from '../replication/requests.ts'
import { intentKeyOf } from '../shard/strong/reserved-keys.ts'
import { StepKind } from '../shard/strong/step-command.ts'

const step = { kind: StepKind.finishIntent, term: 0, firstSequence: 0, known: [], items: [] }
const concurrency = 32

/** Call it before the node serves. */
export async function finishIntents(
  localShards: Pick<LocalShards, 'step'>,
  buckets: readonly Bucket[],
  partitions: readonly number[],
): Promise<void> {
  const finish = (bucketId: number, partition: number): Promise<void> =>
    new Promise((resolve, reject) =>
      localShards.step(bucketId, intentKeyOf(partition), step, 0, Limits.timeoutMsMax, (error) =>
        error === undefined ? resolve() : reject(error),
      ),
    )
  for (const { id } of buckets.filter(({ consistency }) => consistency === 'strong')) {
    for (let at = 0; at < partitions.length; at += concurrency) {
      await Promise.all(partitions.slice(at, at + concurrency).map((partition) => finish(id, partition)))
    }
  }
}
