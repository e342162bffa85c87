/**
 * Every event that a node logs. A row has the level, a summary for docs/reference/events.md, and the
 * function that words the message. The parameter of that function declares the event's fields.
 *
 * Fields are plain texts and numbers, so no object can carry a secret into the log. They never hold
 * a key, a value, a password or a token.
 */

export type EventLevel = 'info' | 'warn' | 'error'

/** A JSON line has the fields next to the five names that are excluded here. */
export type EventFields = Readonly<Record<string, string | number | boolean | undefined>> & {
  readonly [Name in 'time' | 'level' | 'event' | 'node' | 'message']?: never
}

/** What to do with a node that was removed. The log and the status both say it. */
export const removedAdvice = {
  handingOver: 'keep it running until it reports that it has handed over all data',
  handedOver:
    'this node has handed over all data: stop it, or run "sunwise cluster add" with its own --endpoint to rejoin',
  evicted:
    'keep it running: it hands over what only it has, and then joins again by itself, unless a running member has its name',
  /** `node` is the node's id. */
  forgotten: (node: string) =>
    'it hands over nothing by itself, because the cluster no longer keeps tombstones for it. ' +
    'Either start it with an empty directory, and lose the writes that only it has. ' +
    `Or run "sunwise cluster remove ${node}" to let it hand them over, which can bring back deleted values and count increments twice`,
} as const

type Traits = {
  /**
   * The event can repeat quickly, so its repeats are summed up. A change of state is never summed
   * up, because the last line about it must be true.
   */
  readonly isSummed?: true
  /**
   * The event says what the node is waiting for now. Its repeats get no summary line, because that
   * line could appear after the wait has ended.
   */
  readonly isReminder?: true
  /** The event may name buckets or users, so only admins may read it over the network. */
  readonly isForAdmins?: true
}

type EventRow<Fields = never> = Traits & {
  readonly level: EventLevel
  readonly summary: string
  readonly text: (fields: Fields) => string
}

const rowOf =
  (level: EventLevel) =>
  <Fields extends EventFields>(
    summary: string,
    text: (fields: Fields) => string,
    traits?: Traits,
  ): EventRow<Fields> => ({
    level,
    summary,
    text,
    ...traits,
  })
const [info, warn, error] = [rowOf('info'), rowOf('warn'), rowOf('error')]
const summed: Traits = { isSummed: true }
const reminder: Traits = { ...summed, isReminder: true }
const forAdmins: Traits = { isForAdmins: true }

/** The events `healing.due` and `healing.waits` follow, from the node that decides. */
const evictionNotice = 'If it stays down, the cluster evicts it and rebuilds its replicas, or says why it waits'
const seeStatus = 'To see whether you need to act: sunwise status'

/**
 * Advises no removal, because the right command changes with each further node that fails, and a
 * line of the log is read later.
 */
function downAdvice({ isLeaving, isEvicted }: { isLeaving?: boolean; isEvicted?: boolean }): string {
  if (!isLeaving) return `${evictionNotice}. ${seeStatus}`
  return `It is ${isEvicted ? 'evicted' : 'leaving'}, and the other members take over its partitions. ${seeStatus}`
}

type None = Record<string, never>
type Reason = { reason: string }
type Failure = { error: string }
type Member = { member: string }
type Shard = { shard: number }
/** `by`: the name of a user, `(anonymous)` in a store without users, or `(local)`. */
type By = { by: string }
/** `about`: what the work is, as a clause. */
type Task = { about: string; unit: string; left: number }

/** See cluster/load.ts. `count`: the slow requests since the previous event. */
type SlowRequestFields = Record<'user' | 'bucket' | 'operation' | 'cause', string> &
  Record<'queueMs' | 'diskMs' | 'replicaMs' | 'leaderMs' | 'cpuMs' | 'pauseMs' | 'otherMs', number> &
  Record<'bytes' | 'durationMs' | 'count', number> & { replica: string | undefined }

/** Lists the waits of a slow request, the longest first. */
function waitsText(f: SlowRequestFields): string {
  const waits: [number, string][] = [
    [f.queueMs, 'in queues'],
    [f.diskMs, "for this node's disk"],
    [f.replicaMs, `for ${f.replica ?? 'other nodes'}`],
    [f.leaderMs, 'for a new leader'],
    [f.cpuMs, 'for a core'],
    [f.pauseMs, 'while this node was paused'],
    [f.otherMs, 'for something else'],
  ]
  return waits
    .sort(([a], [b]) => b - a)
    .flatMap(([ms, words]) => (ms > 0 ? `${ms} ms ${words}` : []))
    .join(', ')
}

/** Returns a duration in the largest unit that keeps it above 2. */
function duration(ms: number): string {
  if (ms < 2000) return `${Math.round(ms)} ms`
  if (ms < 120_000) return `${Math.round(ms / 1000)} s`
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`
}

/** Returns the words for a peer. `name` is undefined if the topology has no node at that address. */
export function peerLabel(name: string | undefined, address: string): string {
  return `${name ?? 'the node'} at ${address}`
}

const free = ({ freeBytes, directory }: { freeBytes: number; directory: string }): string =>
  `${Math.floor(freeBytes / 2 ** 20)} MiB are free in "${directory}"`

/**
 * Returns the four events of long-running work. `doing` says what the work does, and `count` is the
 * unit of its progress.
 */
function taskRows(what: string, doing: string, count: string) {
  return {
    started: info(`${what} began`, (f: { left: number }) => `Started ${doing}: ${f.left} ${count}`),
    stuck: warn(
      `${what} makes no progress, and why`,
      (f: Task & Reason & { advice: string }) =>
        `${f.about}, but this is stuck with ${f.left} ${f.unit} left: ${f.reason}. ${f.advice}`,
    ),
    resumed: info(`${what} continues`, (f: Task) => `${f.about}, and this continues with ${f.left} ${f.unit} left`),
    finished: info(`${what} ended`, (f: { tookMs: number }) => `Finished ${doing} in ${duration(f.tookMs)}`),
  }
}
const moves = taskRows('a move of data', 'moving data between nodes', 'partitions')
const resync = taskRows(
  'the resync of a node that may lack data',
  'comparing the data of this node with all other replicas',
  'partitions may lack data, and serve no reads here until then',
)
const repair = taskRows('a repair that an operator requested', 'the repair', 'pairs of replicas to compare')

export const EventTable = {
  'node.ready': info(
    'the node serves',
    (f: { version: string; http: string; nodeId: string }) =>
      `Sunwise ${f.version} serves at ${f.http}, with the node id ${f.nodeId}`,
  ),
  'node.recovered': warn(
    'the last run ended with a kill, a crash or a power cut',
    (f: { records: number }) =>
      `The last run did not stop cleanly: it was killed, crashed or lost power. Recovered ${f.records} records`,
  ),
  'node.waiting': warn('the node cannot start, join or leave yet, and why', (f: Reason) => f.reason, reminder),
  'node.paused': warn(
    'the process did not run for seconds',
    (f: { pausedMs: number }) =>
      `This node did not run for ${duration(f.pausedMs)}. Check whether its machine was suspended, swaps or lacks CPU`,
    summed,
  ),
  'node.stopping': info(
    'a signal stops the node',
    (f: { signal: string }) => `${f.signal}: finishing active requests; repeat the signal to stop immediately`,
  ),
  'node.stopped': info('the node has stopped', (f: { tookMs: number }) => `stopped cleanly in ${duration(f.tookMs)}`),
  'node.failed': error('an error ends the node', (f: Failure & { code: string }) => `${f.error} (${f.code})`),
  'node.moved': warn(
    'the data directory is a copy',
    (f: { directory: string }) =>
      `"${f.directory}" is a copy, and may lack recent writes. ` +
      'This node serves each partition again once it has compared it with all other replicas',
  ),
  'node.tokensMayFall': warn(
    'a single node starts on a copy, and cannot keep its fencing tokens growing',
    (f: { directory: string; reason: string }) =>
      `"${f.directory}" may lack recent writes, and its fencing tokens may be lower than before, because ${f.reason}. ` +
      'Stop all holders of locks, and reset the highest token that each protected resource has seen',
  ),
  'node.rolledBack': warn(
    'the disk is an old snapshot',
    (_: None) =>
      'another member has seen a later state of this node, so its disk was restored from a snapshot. ' +
      'It serves each partition again once it has compared it with all other replicas',
  ),
  'clock.setForward': warn(
    'most clocks have jumped forward',
    (f: { seconds: number }) =>
      `the time was set forward by ${f.seconds} s, and the store follows it. If it is wrong, values expire early`,
  ),
  'clock.setBack': warn(
    'most clocks have jumped back',
    (f: { seconds: number }) =>
      `the time was set back by ${f.seconds} s. Values keep their remaining time to live, and none returns`,
  ),
  'node.flagsIgnored': warn(
    '`--zone` or `--weight` differs from the topology',
    (f: Member & { zone: string; weight: number; flags: string }) =>
      `this node stays in zone "${f.zone}" with weight ${f.weight}, as recorded in the topology; ` +
      `to change that: sunwise cluster adjust ${f.member} ${f.flags}`,
  ),
  'node.siteIgnored': warn(
    '`--site` differs from the topology',
    (f: Member & { site: string; wanted: string }) =>
      `this node stays in the site "${f.site}", because a member cannot change its site. To move it to "${f.wanted}", ` +
      `run "sunwise cluster leave ${f.member}", and then start it with an empty directory`,
  ),
  'node.removed': warn(
    'the node is no longer a member',
    (_: None) =>
      `this node is no longer a member of its cluster and only forwards requests; ${removedAdvice.handingOver}`,
  ),
  'node.evicted': warn(
    'the node was evicted while it was down, and joins again',
    (_: None) => `this node was evicted while it was down; ${removedAdvice.evicted}`,
  ),
  'node.forgotten': error(
    'the node has left so long ago that an operator must decide about its data',
    (f: { nodeId: string }) => `this node was away for too long; ${removedAdvice.forgotten(f.nodeId)}`,
  ),
  'node.handedOver': info('a removed node can be stopped', (_: None) => removedAdvice.handedOver),
  'node.error': error(
    'work in the background failed',
    (f: Failure & { what: string }) => `${f.what}: ${f.error}`,
    summed,
  ),

  'problem.began': warn(
    'the status shows a problem with the quorum, a site, the voters, memory, a slow node, the clock or a key',
    (f: { kind: string; problem: string; advice?: string | undefined }) =>
      f.advice === undefined ? f.problem : `${f.problem}. ${f.advice}`,
  ),
  'problem.ended': info('such a problem is over', (f: { kind: string; problem: string }) => `Resolved: ${f.problem}`),

  'member.suspected': warn(
    'a member cannot be reached from this node',
    (f: Member) => `${f.member} does not respond. Requests go to other replicas meanwhile`,
  ),
  'member.down': error(
    'a member has not responded for seconds',
    (f: Member & { address: string; unreachableSite?: string; isLeaving?: boolean; isEvicted?: boolean }) =>
      f.unreachableSite === undefined
        ? `${f.member} is down: it does not respond at ${f.address}. ${downAdvice(f)}`
        : `${f.member} is down: no node of its site "${f.unreachableSite}" responds. ${seeStatus}`,
  ),
  'member.stopped': warn(
    'a member announced its stop',
    (f: Member) => `${f.member} was stopped. It catches up when it starts again. ${evictionNotice}`,
  ),
  'member.up': info(
    'a member responds again',
    (f: Member & { downMs: number }) => `${f.member} is up again after ${duration(f.downMs)}`,
  ),
  'member.joining': info(
    'a node was admitted, and receives its data',
    (f: Member & { address: string }) => `${f.member} at ${f.address} is joining the cluster`,
  ),
  'member.joined': info('a member has its share of the data', (f: Member) => `${f.member} has joined the cluster`),
  'member.leaving': info('a member hands over its data', (f: Member) => `${f.member} is leaving the cluster`),
  'member.evicted': warn(
    'a member stayed down, and its replicas are rebuilt on the others',
    (f: Member) => `${f.member} is evicted, because it stayed down. The other members rebuild its replicas`,
  ),
  'member.left': info('a member left, or was removed', (f: Member) => `${f.member} has left the cluster`),
  'member.changed': info(
    'a member has another name, address, zone or weight, is replaced, or stays after all',
    (f: Member & { change: string }) => `${f.member} ${f.change}`,
  ),

  'healing.due': warn(
    'a member that is down will be evicted',
    (f: Member & { partitions: number; dueInMs: number }) =>
      `${f.member} will be evicted ${f.dueInMs === 0 ? 'now' : `in ${duration(f.dueInMs)}, unless it returns`}. ` +
      `${f.partitions} partitions lack a copy`,
  ),
  'healing.waits': warn(
    'a member that is down cannot be evicted',
    (f: Member & { partitions: number; reason: string; why: string }) =>
      `${f.partitions} partitions lack a copy, but ${f.member} is not evicted, because ${f.why}`,
  ),

  'node.upgraded': info(
    'the node has switched to the formats of a newer cluster version',
    (f: { clusterVersion: number }) => `This node uses cluster version ${f.clusterVersion} from now on`,
  ),
  'cluster.founded': info(
    'this node founded a cluster',
    (f: { clusterId: string; members: number }) =>
      `Founded the cluster ${f.clusterId} with ${f.members} ${f.members === 1 ? 'member' : 'members'}`,
  ),
  'cluster.changed': info(
    'an operator changed the members, the home site, the number of replicas or the cluster version, or requested a repair',
    (f: By & { change: string }) => `Accepted the command "${f.change}", by ${f.by}`,
    forAdmins,
  ),
  'cluster.uneven': warn('the members cannot get equal shares', (f: Reason) => f.reason),
  'cluster.forked': error(
    'two nodes disagree about the topology',
    (f: Member & { epoch: number }) =>
      `${f.member} and this node have different topologies for epoch ${f.epoch}: members were removed by force on ` +
      'both sides of a network split, or a copy of a data directory is running. Compare "sunwise cluster members" ' +
      'on both nodes, then run "sunwise cluster adjust NODE --weight NUMBER" on the correct one, with a slightly ' +
      'different weight. All nodes follow the next change',
  ),

  'moves.started': moves.started,
  'moves.stuck': moves.stuck,
  'moves.resumed': moves.resumed,
  'moves.finished': moves.finished,
  'resync.started': resync.started,
  'resync.stuck': resync.stuck,
  'resync.resumed': resync.resumed,
  'resync.finished': resync.finished,
  'repair.started': repair.started,
  'repair.stuck': repair.stuck,
  'repair.resumed': repair.resumed,
  'repair.finished': repair.finished,
  'compact.started': info(
    'an operator requested a compaction at this node',
    (f: By & { id: string; what: string }) => `Compacting ${f.what} (id ${f.id}), by ${f.by}`,
    forAdmins,
  ),
  'compact.finished': info(
    'no member has the old values any more',
    (f: { what: string; tookMs: number }) => `Compacted ${f.what} in ${Math.ceil(f.tookMs / 1000)} s`,
    forAdmins,
  ),
  'compact.failed': warn(
    'that compaction has failed, or was cancelled',
    (f: { what: string; error: string }) => `Did not compact ${f.what}: ${f.error}`,
    forAdmins,
  ),
  'hints.started': info(
    'this node keeps writes for a member or a site',
    (f: Member) => `Keeping the writes that ${f.member} misses, to deliver them later`,
  ),
  'hints.finished': info(
    'no such write is left',
    (f: Member & { total: number }) => `No longer keeping writes for ${f.member}, which had missed ${f.total}`,
  ),

  'disk.full': error(
    'the disk is full',
    (f: { freeBytes: number; directory: string }) =>
      `The disk is full: ${free(f)}. Writes that add data fail with DISK_FULL; reads and deletes still work. ` +
      'Free some space, or delete data',
  ),
  'disk.freed': info(
    'the disk has space again',
    (f: { freeBytes: number; directory: string }) => `The disk has space again: ${free(f)}. Writes are accepted`,
  ),
  'memory.low': warn('the memory is too small for the tables', (f: Reason) => f.reason),
  'memory.overcommitted': warn(
    'the memory plan exceeds the limit of the machine or the container',
    (f: { problem: string; advice: string }) => `${f.problem}. The system may kill the node, so ${f.advice}`,
  ),
  'storage.damaged': error('a table is damaged', (f: Shard & Failure) => `Shard ${f.shard}: ${f.error}`, summed),
  'storage.error': error(
    'a flush, a compaction or a check failed',
    (f: Shard & Failure & { code: string }) => `Shard ${f.shard}: ${f.error}`,
    summed,
  ),
  'storage.tornTail': warn(
    'a crash cut off the last write to the commit log',
    (f: Shard & { bytes: number }) =>
      `Shard ${f.shard}: dropped a torn tail of ${f.bytes} bytes after the last recorded sync`,
  ),
  'storage.resharded': info(
    'the commit log was rewritten',
    (f: { records: number; before: number; shards: number }) =>
      `Rewrote the log: ${f.records} records, shard count ${f.before} before and ${f.shards} now`,
  ),
  'salvage.missing': warn(
    '`--salvage` continues without a file',
    (f: { path: string; directory: string }) =>
      `Cannot find the commit log "${f.path}" in "${f.directory}"; its writes are lost`,
  ),
  'salvage.skipped': warn(
    '`--salvage` discards damaged data',
    (f: { path: string; lost: string }) => `Salvage skipped damage in ${f.path}: ${f.lost}`,
  ),
  'salvage.renamed': info(
    '`--salvage` keeps a damaged table aside',
    (f: { path: string; to: string }) => `Renamed ${f.path} to ${f.to}`,
  ),
  'shard.crashed': error('the thread of a shard crashed or hung', (f: Shard & Failure & { isRestarted: boolean }) =>
    f.isRestarted
      ? `Shard ${f.shard} crashed: ${f.error}; restarting it`
      : `Shard ${f.shard} crashed during shutdown: ${f.error}`,
  ),
  'shard.waiting': warn(
    'a crashed shard lacks a thread or a file descriptor',
    (f: Shard & Failure & { attempt: number }) =>
      `Shard ${f.shard} cannot start now (attempt ${f.attempt}), and will try again: ${f.error}`,
    reminder,
  ),
  'shard.restarted': info('a crashed shard serves again', (f: Shard) => `Shard ${f.shard} serves again`),

  'bucket.created': info(
    'a bucket was created',
    (f: By & { bucket: string; settings: string }) => `Created the bucket "${f.bucket}" (${f.settings}), by ${f.by}`,
    forAdmins,
  ),
  'bucket.changed': info(
    'the settings of a bucket changed',
    (f: By & { bucket: string; settings: string }) => `Changed the bucket "${f.bucket}" (${f.settings}), by ${f.by}`,
    forAdmins,
  ),
  'bucket.deleted': info(
    'a bucket was deleted',
    (f: By & { bucket: string }) => `Deleted the bucket "${f.bucket}", by ${f.by}`,
    forAdmins,
  ),
  'user.created': info(
    'a user was added',
    (f: By & { user: string; rights: string }) => `Added the user "${f.user}" (${f.rights}), by ${f.by}`,
    forAdmins,
  ),
  'user.changed': info(
    'a user has other rights',
    (f: By & { user: string; rights: string }) => `Changed the user "${f.user}" (${f.rights}), by ${f.by}`,
    forAdmins,
  ),
  'user.passwordChanged': info(
    'a user has another password',
    (f: By & { user: string }) => `Changed the password of "${f.user}", by ${f.by}`,
    forAdmins,
  ),
  'user.deleted': info(
    'a user was removed',
    (f: By & { user: string }) => `Removed the user "${f.user}", by ${f.by}`,
    forAdmins,
  ),
  'token.created': info(
    'a token was created',
    (f: By & { user: string; tokenId: string }) => `Created the token ${f.tokenId} for "${f.user}", by ${f.by}`,
    forAdmins,
  ),
  'token.revoked': info(
    'a token was revoked',
    (f: By & { user: string; tokenId: string }) => `Revoked the token ${f.tokenId} of "${f.user}", by ${f.by}`,
    forAdmins,
  ),
  'change.uncertain': warn(
    'a change failed, but may still take effect',
    (f: Failure & { change: string }) => `This change may or may not take effect: ${f.change}. ${f.error}`,
    forAdmins,
  ),
  'change.unconfirmed': warn(
    'members that are down lack a change',
    (f: { members: string }) =>
      `these members apply a change of buckets or users once they respond again: ${f.members}`,
    summed,
  ),
  'users.missing': warn('the node refuses all requests until there is a user', (f: Reason) => f.reason),
  'users.proposed': info(
    'the cluster gets the users of this node',
    (_: None) => 'the cluster has no users, so it gets those of this node',
  ),

  'peer.failed': warn(
    'a connection to another node failed',
    (f: Reason & { address: string; member?: string | undefined }) =>
      `No connection with ${peerLabel(f.member, f.address)}: ${f.reason}`,
    summed,
  ),
  'peer.unresolved': warn(
    'the name of another node is not in the DNS',
    (f: Reason & { host: string }) => `Cannot look up the name "${f.host}" of a node (${f.reason}); trying again`,
    summed,
  ),
  'listener.full': warn(
    'clients use too many file descriptors',
    (_: None) =>
      'New connections are refused, to keep file descriptors for the store; ' +
      'close connections that are not in use, or raise the limit (ulimit -n)',
    summed,
  ),
  'listener.unshared': warn(
    'threads cannot share a port on this system',
    (_: None) => 'SO_REUSEPORT is not supported here: one shard worker serves all connections',
  ),
  'request.failed': error(
    'a request met a bug',
    (f: Failure & { requestId: string; method: string }) =>
      `A request failed unexpectedly: requestId ${f.requestId}, method ${f.method}, error ${f.error}`,
    { ...summed, ...forAdmins },
  ),
  'request.slow': info(
    'requests were slow. At most one line per minute describes the slowest since the previous line',
    (f: SlowRequestFields) =>
      `A slow request took ${f.durationMs} ms: ${f.operation} of ${f.bytes} bytes by ${f.user} in the bucket "${f.bucket}". ` +
      `It waited ${waitsText(f)}` +
      `${f.count > 1 ? `. It was the slowest of ${f.count}` : ''}. See "sunwise top"`,
    { ...summed, ...forAdmins },
  ),
  'request.refused': warn(
    'a request that a single Redis would serve was refused or dropped',
    (f: { command: string; reason: string; user: string; bucket: string; why: string; advice: string }) =>
      `Refused ${f.command} by ${f.user}${f.bucket && ` in the bucket "${f.bucket}"`}: ${f.why}. ${f.advice}`,
    { ...summed, ...forAdmins },
  ),
  'certificate.reloaded': info(
    'a new certificate is in use',
    (f: { expires: string }) => `New connections of clients use the certificate that expires at ${f.expires}`,
  ),
  'certificate.expiring': warn('a certificate expires within 14 days', (f: Reason) => f.reason),
  'certificate.unusable': warn(
    'new certificate files cannot be used',
    (f: Failure) => `${f.error}; the previous certificate stays in use`,
  ),
  'certificate.exposed': warn(
    'every user can read a private key',
    (f: { path: string }) => `Every user of this machine can read the key "${f.path}". Restrict it with chmod 600`,
  ),

  'log.dropped': warn(
    'the reader of the log was too slow',
    (f: { count: number }) => `Dropped ${f.count} lines, because the log was not read`,
  ),
  'dev.exited': warn('a node of `dev --nodes` has ended', (f: Member & Reason) => `${f.member} ${f.reason}`),
  'dev.output': warn('such a node printed something that is not an event', (f: { line: string }) => f.line),
}

export type EventName = keyof typeof EventTable
export type FieldsOf<Name extends EventName> = Parameters<(typeof EventTable)[Name]['text']>[0]

/** An event with its fields, as plain data. */
export type EventOf = { [Name in EventName]: readonly [name: Name, fields: FieldsOf<Name>] }[EventName]

export function messageOf<Name extends EventName>(name: Name, fields: FieldsOf<Name>): string {
  return (EventTable[name] as EventRow).text(fields as never)
}

/**
 * Whether only an admin of all buckets may see the event over the network. Unknown events are also
 * restricted to admins.
 */
export function isForAdmins(name: string): boolean {
  return !Object.hasOwn(EventTable, name) || EventTable[name as EventName].isForAdmins === true
}

/** Whether the repeats of an event are summed up. False for unknown events. */
export function isSummed(name: string): boolean {
  return Object.hasOwn(EventTable, name) && EventTable[name as EventName].isSummed === true
}

/** Returns the text to log for a thrown value: the stack trace, if the value has one. */
export function stackOf(thrown: unknown): string {
  return thrown instanceof Error ? (thrown.stack ?? thrown.message) : String(thrown)
}
