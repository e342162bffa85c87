/**
 * Runs Redis commands that write in a merging bucket. It reads their keys, lets a `MergingKeyspace`
 * reduce the commands to one edit for each key, and stores those edits.
 *
 * If the commands cannot share their edits, a pipeline is cut short, and the caller runs the rest
 * in another request. A MULTI cannot be cut, so it is refused.
 */
import { noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { toBytes } from '../../model/redis/binary-text.ts'
import { runCommands } from '../../model/redis/command-sequence.ts'
import type { Refusal, Reply } from '../../model/redis/reply.ts'
import type { ResolvedBucket, WriteResponse } from '../../model/requests.ts'
import { DefaultType } from '../../model/versions/content-types.ts'
import { type Edit, noEdit, removesValues } from '../../model/versions/merging/edit.ts'
import type { Content } from '../../model/versions/mutation.ts'
import { settled } from '../../os/settled.ts'
import type { RedisClient } from './client.ts'
import {
  type DataCall,
  type DataCommandGroup,
  distinctKeysOf,
  fetchKeys,
  isWriteCall,
  keyspaceOptionsOf,
  nothingWatched,
  type WorkLimit,
} from './command-group.ts'
import { refusalOf } from './errors.ts'
import { dropsTotal, isIfAbsent, MergingKeyspace, needsOneOrder } from './merging-keyspace.ts'
import { writeInParts } from './parts.ts'
import { expiryOptionsOf, writeOptionsOf } from './store-options.ts'

type Edits = MergingKeyspace['edits']

/** Returns a reply for each command that has run. */
export async function writeMerging(
  client: RedisClient,
  bucket: ResolvedBucket,
  group: DataCommandGroup,
  limit: WorkLimit,
): Promise<readonly Reply[]> {
  const { mayStop } = group
  if (group.watched.length > 0) throw needsOneOrder('WATCH', bucket.name)
  if (!mayStop && group.calls.length > 1 && group.calls.some(({ command, args }) => isIfAbsent(command, args)))
    throw needsOneOrder('A MULTI with SET NX', bucket.name, 'Or send SET NX by itself')
  const calls = mayStop ? untilReadAfterWrite(group.calls) : group.calls
  const contents = await fetchKeys(client, bucket, calls, nothingWatched, limit)
  const options = keyspaceOptionsOf(client, limit, (key) => contents.get(key))
  dropExpired(contents, options.nowMs)
  const keyspace = new MergingKeyspace(options, bucket)
  const replies = runCommands(keyspace, { calls, mayStop })
  if (replies.length === 0) return replies
  const { edits } = keyspace
  const cutAt = cutPositionOf(keyspace, calls.length, mayStop)
  if (cutAt !== undefined) return writeMerging(client, bucket, firstOf(group, cutAt), limit)
  if (keyspace.dropsTotalAt !== undefined || (!mayStop && removesReadValue(calls, edits))) throw removesRead(bucket)
  try {
    await writeInParts(client, edits, ([key, edit], done) => {
      storeEdit(client, bucket, key, edit)
        .then(({ totals }) => keyspace.correct(replies, key, totals!))
        .then(() => done(), done)
    })
  } catch (thrown) {
    return repliesAfterFailure(client, bucket, group, limit, thrown)
  }
  return replies
}

const firstOf = (group: DataCommandGroup, count: number): DataCommandGroup => ({
  ...group,
  calls: group.calls.slice(0, count),
})

/**
 * Returns the commands of a pipeline before its first read that follows a write.
 *
 * Suppose a pipeline has INCR and then GET. The reply to INCR comes from the replica, and includes
 * the increments of other clients. GET would read the older copy, and could return less. So the GET
 * is left for the next request, which fetches the key again.
 */
export function untilReadAfterWrite(calls: readonly DataCall[]): readonly DataCall[] {
  const firstWrite = calls.findIndex(isWriteCall)
  const end = firstWrite < 0 ? -1 : calls.findIndex((call, at) => at > firstWrite && !isWriteCall(call))
  return end < 0 ? calls : calls.slice(0, end)
}

/**
 * Drops the keys that have expired since they were read. Otherwise, in a MULTI with INCR and
 * EXPIRE, the incremented value would inherit the past expiry and vanish from the copy. EXPIRE
 * would find no key, and the edit would create a counter that never expires.
 */
export function dropExpired(contents: Map<string, Pick<Content, 'expiresAtMs'> | undefined>, nowMs: number): void {
  for (const [key, content] of contents) if (content?.expiresAtMs && content.expiresAtMs <= nowMs) contents.delete(key)
}

/** Returns how many of `count` commands must run without the others, or undefined if they can all share their edits. */
export function cutPositionOf(
  { createsAt, dropsTotalAt }: Pick<MergingKeyspace, 'createsAt' | 'dropsTotalAt'>,
  count: number,
  mayStop: boolean,
): number | undefined {
  // A SET NX runs alone, because the replica may refuse it, and must not refuse its neighbours too.
  if (createsAt !== undefined && count > 1) return Math.max(1, createsAt)
  // In a pipeline of INCR and DEL, the DEL waits for the next request, so that INCR gets a true
  // total.
  return mayStop ? dropsTotalAt : undefined
}

/**
 * Returns whether the commands read a key, and later remove or replace a value of it.
 *
 * Suppose a MULTI reads a key and then deletes it, and another client writes the key between this
 * node's read and its edit. The edit would remove that write too, although no client has ever read
 * it. An increment reads too, because it returns the total. `dropsTotalAt` reports that case.
 */
export function removesReadValue(calls: readonly DataCall[], edits: Edits): boolean {
  const beforeLastWrite = calls.slice(0, calls.findLastIndex(isWriteCall))
  const readKeys = distinctKeysOf(beforeLastWrite.filter((call) => !isWriteCall(call)))
  return edits.some(([key, edit]) => removesValues(edit) && readKeys.includes(key))
}

const removesRead = ({ name }: ResolvedBucket): Refusal =>
  needsOneOrder(
    'A MULTI that reads a key and then removes or replaces a value of it',
    name,
    'To drain a counter here, GET it and then DECRBY that amount, or use HGET and HINCRBY for a field',
  )

/**
 * Applies the rule of `removesReadValue` to a MULTI that will run command by command, such as
 * `HGETALL hits`, `DEL hits`, `INCR rounds`.
 * @throws Refusal
 */
export function checkRemovesNothingRead(client: RedisClient, bucket: ResolvedBucket, calls: readonly DataCall[]): void {
  const lastUses = new Map(calls.flatMap(({ keys }, index) => keys.map((key) => [key, index] as const)))
  const readKeys = new Set<string>()
  const increments = new Map<string, Map<string, number[]>>()
  for (const [index, call] of calls.entries()) {
    const matters = (key: string): boolean => lastUses.get(key)! > index || readKeys.has(key) || increments.has(key)
    if (!isWriteCall(call)) for (const key of call.keys) readKeys.add(key)
    if (!isWriteCall(call) || !call.keys.some(matters)) continue
    for (const [key, edit] of editsOf(client, bucket, call)) {
      const counters = increments.get(key) ?? new Map<string, number[]>()
      const isRead = readKeys.has(key) || dropsTotal(counters, edit.clears ? 'all' : [...edit.fields])
      if (isRead && removesValues(edit) && !edit.ifAbsent) throw removesRead(bucket)
      for (const name of counterNamesOf(edit)) increments.set(key, counters.set(name, [index]))
    }
  }
}

const counterNamesOf = ({ fields }: Edit): string[] =>
  [...fields.keys()].filter((name) => fields.get(name)!.amount !== undefined)

/** Returns the edits that a command may make, without reading its keys. */
function editsOf(client: RedisClient, bucket: ResolvedBucket, { command, args }: DataCall): Edits {
  // RENAME replaces its destination. From its source, it removes only what it has moved.
  if (command.acrossSlots === 'move') return [[args[2]!, { ...noEdit, clears: true }]]
  // An EXPIRE with a time in the past deletes only a key that exists.
  const content = command.group === 'generic' ? anyContent : undefined
  const keyspace = new MergingKeyspace(
    keyspaceOptionsOf(client, 'full', () => content),
    bucket,
  )
  keyspace.run(command, args)
  return keyspace.edits
}

const anyContent: Content = { value: noBytes, contentType: DefaultType.text, expiresAtMs: 0 }

function storeEdit(client: RedisClient, bucket: ResolvedBucket, key: string, edit: Edit): Promise<WriteResponse> {
  const options = { ...writeOptionsOf(client), ...expiryOptionsOf(edit.expiresAtMs) }
  const write = { op: 'edit', key: toBytes(key), edit, options } as const
  return settled((done) => client.server.services.router.mutate(bucket, write, done))
}

/** Returns the replies of a group whose edits have failed with `thrown`. Throws that if it concerns all commands. */
function repliesAfterFailure(
  client: RedisClient,
  bucket: ResolvedBucket,
  group: DataCommandGroup,
  limit: WorkLimit,
  thrown: unknown,
): readonly Reply[] | Promise<readonly Reply[]> {
  const isRefused = thrown instanceof SunwiseError && thrown.outcome === 'none' && !thrown.retryable
  if (!isRefused) throw thrown
  // Only a SET NX has a precondition, and it has run alone.
  if (thrown.code === 'PRECONDITION_FAILED') return [group.calls[0]!.command.merging!.ifAbsent!.otherwise]
  if (!group.mayStop) throw thrown
  if (group.calls.length === 1) return [refusalOf(thrown)]
  // The store has refused the combined edit, perhaps because of only one command. That must not
  // fail the other commands of a pipeline, so retry the first command by itself. The others run
  // afterwards.
  return writeMerging(client, bucket, firstOf(group, 1), limit).catch((ofFirst) => [refusalOf(ofFirst)])
}
