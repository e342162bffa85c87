/**
 * Describes changes of buckets, users and members for the log. The node that received the request
 * logs them, because only it knows the requester.
 */
import { formatDurationOrOff } from '../../base/duration.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { type EventOf, messageOf } from '../../base/events.ts'
import type { ClusterChange } from '../../cluster/admin-requests.ts'
import { anonymous } from '../../cluster/topology/requester.ts'
import { type Metadata, memberLabel, type Topology } from '../../cluster/topology/topology.ts'
import type { Logger } from '../../env.ts'
import type { TopologyBucket } from '../../model/bucket-shape.ts'
import type { Requester } from '../../model/requests.ts'

/** Returns who requested a change. No user can have a name with parentheses. */
export function requesterName(requester: Requester | undefined): string {
  if (requester === undefined) return '(local)'
  return requester.name === anonymous.name ? '(anonymous)' : requester.name
}

/** Logs the events of a change. After a `failure`, it logs them only if the change may still take effect. */
export function logChanges(logger: Logger, events: readonly EventOf[], failure?: SunwiseError): void {
  for (const [name, fields] of events) {
    if (failure === undefined) logger.emit(name, fields)
    else if (failure.outcome !== 'none')
      logger.emit('change.uncertain', { change: messageOf(name, fields), error: failure.message })
  }
}

/** Returns an event for each difference between two states. */
export function metadataEvents(before: Metadata, after: Metadata, requester: Requester | undefined): EventOf[] {
  const by = requesterName(requester)
  return [
    ...differences(before.buckets, after.buckets, ({ id }) => id).flatMap((pair) => bucketEvents(pair, by)),
    ...differences(before.users, after.users, ({ name }) => name).flatMap((pair) => userEvents(pair, by)),
    ...differences(before.tokens, after.tokens, ({ id }) => id).flatMap((pair) => tokenEvents(pair, by)),
  ]
}

/**
 * An entry before and after a change. It lacks `old` if it was created, and `present` if it was
 * deleted.
 */
type Difference<Entry> = readonly [old: Entry | undefined, present: Entry | undefined]

function bucketEvents([old, bucket]: Difference<TopologyBucket>, by: string): EventOf[] {
  if (bucket === undefined) return [['bucket.deleted', { bucket: old!.name, by }]]
  const fields = { bucket: bucket.name, settings: settingsOf(bucket, old), by }
  if (fields.settings === '') return []
  return [[old === undefined ? 'bucket.created' : 'bucket.changed', fields]]
}

function userEvents([old, user]: Difference<Metadata['users'][number]>, by: string): EventOf[] {
  if (user === undefined) return [['user.deleted', { user: old!.name, by }]]
  const fields = { user: user.name, rights: rightsOf(user), by }
  if (old === undefined) return [['user.created', fields]]
  const events: EventOf[] = []
  if (rightsOf(old) !== fields.rights) events.push(['user.changed', fields])
  if (old.passwordHash !== user.passwordHash) events.push(['user.passwordChanged', { user: user.name, by }])
  return events
}

function tokenEvents([old, token]: Difference<Metadata['tokens'][number]>, by: string): EventOf[] {
  if (old === undefined) return [['token.created', { user: token!.user, tokenId: token!.id, by }]]
  return token === undefined ? [['token.revoked', { user: old.user, tokenId: old.id, by }]] : []
}

/** Returns the entries that are not the same object in both lists, as pairs of old and new. */
function differences<Entry>(
  before: readonly Entry[],
  after: readonly Entry[],
  idOf: (entry: Entry) => unknown,
): Difference<Entry>[] {
  if (before === after) return []
  const [old, present] = [before, after].map((entries) => new Map(entries.map((entry) => [idOf(entry), entry])))
  return [...new Set([...old!.keys(), ...present!.keys()])]
    .map((id) => [old!.get(id), present!.get(id)] as const)
    .filter(([a, b]) => a !== b)
}

/** Returns the settings that differ from `old`. */
function settingsOf(bucket: TopologyBucket, old: TopologyBucket | undefined): string {
  return (Object.keys({ ...old, ...bucket }) as (keyof TopologyBucket)[])
    .filter((field) => field !== 'id' && field !== 'name' && bucket[field] !== old?.[field])
    .map((field) => `${field}=${bucket[field] ?? 'default'}`)
    .join(' ')
}

function rightsOf({ role, buckets }: Metadata['users'][number]): string {
  return buckets === undefined ? `role ${role}` : `role ${role}, buckets ${buckets.join(' ')}`
}

/** Returns a change of the cluster in the words of its command. */
export function describeChange(change: ClusterChange, topology: Topology): string {
  if (change.type === 'replicas') return `replicas ${change.replicationFactor}`
  if (change.type === 'healAfter') return `heal-after ${formatDurationOrOff(change.healAfterMs)}`
  if (change.type === 'home') return `home ${change.site}${change.spans ? ' --span' : ''}`
  if (change.type !== 'member') return change.type
  const { intent } = change
  if (intent.type === 'addSite') return `add --site ${intent.site}`
  if (intent.type === 'removeSite') return `remove --site ${intent.site}${intent.force ? ' --force' : ''}`
  const nodes = [...topology.members, ...topology.waiting, ...topology.evicted, ...topology.unreplaced]
  const words = [intent.type === 'join' ? 'add' : intent.type]
  for (const nodeId of 'nodeId' in intent ? [intent.nodeId] : (intent.nodeIds ?? []))
    words.push(memberLabel(nodes, nodeId))
  if (intent.type === 'replace') words.push(`with ${memberLabel(nodes, intent.by)}`)
  if (intent.type === 'remove' && intent.force) words.push('--force')
  if (intent.type === 'adjust' && intent.weight !== undefined) words.push(`--weight ${intent.weight}`)
  if (intent.type === 'adjust' && intent.zone !== undefined) words.push(`--zone ${intent.zone}`)
  return words.join(' ')
}
