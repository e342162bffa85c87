/** The words for everything that can be wrong. The status, `/readyz` and the log all use them. */
import { formatDurationMs } from '../../../base/duration.ts'
import { removedAdvice } from '../../../base/events.ts'
import type { NodeHealing, Problem } from '../../../cluster/status.ts'
import { clearRestoreMarkCommand } from '../../../model/restore-mark.ts'
import { slownessText, slowResourceOf } from './slowness.ts'

type Wording = {
  readonly severity: Problem['severity']
  /** `who` lists the nodes or sites, and `are` is "is" or "are". */
  readonly message: (words: { readonly who: string; readonly are: string; readonly detail: string }) => string
  /**
   * What the operator should do. Default: the detail of the finding. A function gets the text that
   * stands for the node in a suggested command.
   */
  readonly advice?: string | ((node: string, detail: string, subject: Subject) => string)
}

type Subject = Pick<Finding, 'healing' | 'etaMs'> & { readonly who: string; readonly are: string }

const participles = { eviction: 'evicted', replacement: 'replaced', removal: 'removed' } as const

/** Says what the cluster does about members that are down. It asks for an action only if that is not enough. */
function healingAdvice({ who, are, healing, etaMs }: Subject): string {
  switch (healing?.state) {
    case 'due': {
      const time = dueText(healing.dueInMs)
      if (healing.change === 'replacement') return `${who} will be replaced ${time}`
      const afterJoin = `when the new node has joined${healing.dueInMs > 0 ? `, ${time} at the earliest` : ''}`
      return `The cluster will evict ${who} ${healing.afterJoin ? afterJoin : time}, and then rebuild the missing copies`
    }
    case 'waits':
      return `The eviction of ${who} waits, because ${healing.why}. ${healing.advice}`
    case 'rebuilding': {
      const begun = `${who} ${are} being ${participles[healing.change]}`
      if (healing.blocked !== undefined) return `${begun}, but ${healing.blocked}`
      if (!healing.lacksNodes) return `${begun}, which ends ${endText(etaMs, 'the missing copies are rebuilt')}`
      return `${begun}, which ends ${endText(etaMs, 'the other nodes have compared their data')}. Too few are left to hold another copy`
    }
    default:
      return 'If this lasts, check the process and the network'
  }
}

/** Says when some work ends. Work that has only just begun has no estimate. */
function endText(etaMs: number | undefined, condition: string): string {
  return etaMs === undefined ? `when ${condition}` : `${dueText(Math.max(1, etaMs))}, when ${condition}`
}

/** Rounds a long time down, so that the text changes seldom: `status --watch` prints each change. */
function dueText(dueInMs: number): string {
  if (dueInMs < 10_000) return dueInMs === 0 ? 'now' : `in ${Math.ceil(dueInMs / 1000)}s`
  let stepMs = 10_000
  if (dueInMs > 7_200_000) stepMs = 3_600_000
  else if (dueInMs > 60_000) stepMs = 60_000
  return `in about ${formatDurationMs(stepMs * Math.floor(dueInMs / stepMs))}`
}

/** Causes come before their effects, because the summary names the first problem. */
const wordings = {
  waiting: { severity: 'critical', message: ({ who }) => `${who} serves no requests yet` },
  // The detail is the node's id, because its cluster no longer knows its name.
  forgotten: {
    severity: 'critical',
    message: ({ who }) => `${who} was away for too long, and serves no requests`,
    advice: (_, nodeId) => capitalized(removedAdvice.forgotten(nodeId)),
  },
  noUsers: {
    severity: 'critical',
    message: ({ who, are }) => `${who} ${are} refusing all requests, because the cluster has no users`,
    advice: 'Add an admin: sunwise user add NAME --role admin --data-dir DIR',
  },
  shardDown: {
    severity: 'critical',
    message: ({ who }) => `a shard of ${who} has crashed, and does not serve its keys`,
    advice: 'It restarts by itself. If this lasts, the log of the node says why',
  },
  diskFull: {
    severity: 'critical',
    message: ({ who }) => `the disk is full on ${who}`,
    advice: 'Free some space, or delete data. Until then, writes that add data are refused there',
  },
  memoryFull: {
    severity: 'critical',
    message: ({ who }) => `memory is used up on ${who}`,
    advice: 'Restart with more --memory. Until then, writes that add data are refused there',
  },
  certificateExpired: {
    severity: 'critical',
    message: ({ who, detail }) => `a certificate of ${who} expired at ${detail}`,
    advice: 'Replace its files, which the event certificate.expiring in the log names. No restart is needed',
  },
  forked: {
    severity: 'critical',
    message: ({ who, are }) => `${who} ${are} in conflict with another node about the members of the cluster`,
    advice: 'Follow the advice of the event cluster.forked in the log',
  },
  joinRefused: { severity: 'warning', message: ({ who }) => `${who} cannot join the cluster` },
  unreadable: {
    severity: 'warning',
    message: ({ who, detail }) => `${who} received unreadable messages from ${detail}`,
    advice:
      'Their builds have different formats. Compare "sunwise version" on these nodes, and roll back the newer one',
  },
  // Its impacts say whether requests fail. At the default level they are only degraded.
  noQuorum: {
    severity: 'warning',
    message: ({ detail }) => detail,
    // Do not advise a forced removal: one missed probe can cause this problem, and the removal
    // would then split the cluster in two. The problems of the members that stay down have it.
    advice: 'Start the missing nodes, or check the network',
  },
  barred: { severity: 'warning', message: () => 'barred voters keep the cluster from changing' },
  siteDown: {
    severity: 'warning',
    message: ({ who, are }) => `the site${are === 'is' ? '' : 's'} ${who} ${are} unreachable`,
    // An unreachable site can be removed only by force. The command first says what is lost.
    advice: (site, forceFlags) =>
      `Check the network and the nodes. A site is never evicted, and catches up by itself when it returns. Only if it is lost for good: sunwise cluster remove --site ${site} ${forceFlags}`,
  },
  down: {
    severity: 'warning',
    message: ({ who, are }) => `${who} ${are} down`,
    // The problem of the refused node says what to do.
    advice: (_, detail, subject) =>
      detail === 'replacementRefused' ? 'A replacement is waiting' : healingAdvice(subject),
  },
  // The detail is the member that has the node's name or address.
  replacing: {
    severity: 'warning',
    message: ({ who, are }) => `${who} ${are} running but not a member yet`,
    advice: (_, member, subject) => healingAdvice({ ...subject, who: member, are: 'is' }),
  },
  // The detail is "memory", or else the disk space to free (cluster/space-risks.ts).
  noHeadroom: {
    severity: 'warning',
    message: ({ who, detail }) =>
      `partitions cannot move to ${who}, because clients need the rest of the ${detail === 'memory' ? 'memory' : 'disk'}`,
    advice: (_, detail) =>
      `${detail === 'memory' ? 'Restart with more --memory' : `Free ${detail} there`}, or add a node. A new node that is too small for its share needs a lower weight, or must leave`,
  },
  handshakeRefused: {
    severity: 'warning',
    message: ({ who, detail }) => `${who} cannot complete the handshake with ${detail}`,
    advice:
      'Correct the certificates, the release or the data directory of the wrong node, or stop it. If it has lost its disk, start it on an empty directory with --join and --replaces',
  },
  siteLags: {
    severity: 'warning',
    message: ({ who, are }) => `the site${are === 'is' ? '' : 's'} ${who} ${are} behind with the writes of other sites`,
    advice:
      'A site catches up by itself. If the lag grows, check its nodes, the bandwidth of the link, and --repair-rate',
  },
  diskStalled: {
    severity: 'warning',
    message: ({ who }) => `the disk hangs or is very slow on ${who}`,
    advice: 'Check the device, and the limits of its volume. The node recovers by itself once the disk is fast again',
  },
  resyncBlocked: {
    severity: 'warning',
    message: ({ who }) => `${who} may lack data`,
    advice: 'A node that may lack data serves again once it has compared its data with all other replicas',
  },
  levelTooHigh: {
    severity: 'warning',
    message: () => 'the r or w of a bucket is higher than its number of replicas',
    advice: 'Add nodes, or set r and w of that bucket to quorum',
  },
  restoreUnfinished: {
    severity: 'warning',
    message: () => 'a restore is running or was interrupted, so keys may be missing, and backups are refused',
    advice: `Let it finish, or repeat it. To accept the store as it is: ${clearRestoreMarkCommand}`,
  },
  damage: {
    severity: 'warning',
    message: ({ who }) => `tables are damaged on ${who}`,
    advice: 'Check the disk. A cluster repairs them from other replicas. On a single node, restore a backup',
  },
  storageFails: {
    severity: 'warning',
    message: ({ who }) => `flushes, compactions or checks of tables fail on ${who}`,
    advice: 'Check the disk. The event storage.error in the log says what failed',
  },
  memoryLow: {
    severity: 'warning',
    message: ({ who, detail }) => `the filters and indexes of tables take ${detail} of their memory on ${who}`,
    advice: 'Restart with more --memory, add nodes, or delete keys. At 100 %, writes that add data are refused there',
  },
  partitionLarge: {
    severity: 'warning',
    message: ({ who, detail }) => `a partition is growing too large for ${who}: ${detail}`,
    advice:
      'A partition cannot be split, so more nodes do not help. If its keys share a {tag}, spread them over several tags. Otherwise add memory or disk space, or delete keys',
  },
  keyTooLarge: {
    severity: 'warning',
    message: ({ who }) => `${who} cannot store a key that other nodes hold`,
    advice: 'Restart with a --value-max as high as theirs',
  },
  clock: {
    severity: 'warning',
    message: ({ who, detail }) => `the clock of ${who} is ${detail} the others`,
    advice: 'Correct it with NTP. If most clocks go wrong, values can expire early',
  },
  timeChanged: {
    severity: 'warning',
    message: ({ who, detail }) => `values may have expired early: the time of ${who} was set ${detail}`,
    advice: 'Check the time server. The store needs no repair, and this warning ends after ten minutes',
  },
  certificateExpires: {
    severity: 'warning',
    message: ({ who, detail }) => `a certificate of ${who} expires at ${detail}`,
    advice: 'Replace its files, which the event certificate.expiring in the log names. No restart is needed',
  },
  removed: {
    severity: 'warning',
    message: ({ who }) => `${who} is no longer a member of its cluster`,
    advice: (_, detail) =>
      detail === 'handedOver'
        ? capitalized(removedAdvice.handedOver)
        : `Send clients to other nodes, but ${removedAdvice.handingOver}`,
  },
  evicted: {
    severity: 'warning',
    message: ({ who, are }) => `${who} ${are} running but not a member, after an eviction`,
    advice: (_, __, { who, etaMs }) =>
      `${who} will join again ${endText(etaMs, 'it has handed over what only it has')}`,
  },
  unknown: {
    severity: 'warning',
    message: ({ who, detail }) => `${who} reports the problem "${detail}", which this version does not know`,
    advice: 'Ask that node for its status',
  },
  stuck: {
    severity: 'warning',
    message: ({ detail }) => detail,
    advice: 'The work continues by itself once the cause is gone. The logs of the nodes say more',
  },
  // The detail is the cause with its figures.
  slow: {
    severity: 'warning',
    message: ({ who, detail }) => slownessText(who, detail),
    advice: (_, detail) => `${slowResourceOf(detail).advice}. Until then, requests prefer the other replicas`,
  },
  unreplaced: {
    severity: 'warning',
    message: ({ who, are }) => `${who} ${are} evicted and not replaced`,
    advice: (node) =>
      `Add a node in the same site, or the cluster may not heal after the next failure. To accept the smaller size: sunwise cluster remove ${node}`,
  },
  requestsFail: {
    severity: 'warning',
    message: ({ who, detail }) => `some requests to ${who} fail${detail === '' ? '' : ` with ${detail}`}`,
    advice: 'The errors that the clients get say why. If this lasts, check the load and the log of the node',
  },
} as const satisfies Readonly<Record<string, Wording>>

export type ProblemKind = keyof typeof wordings
const kinds: readonly string[] = Object.keys(wordings)

/** A problem before it is put into words. `node` is a name, and is left out for a site or the whole cluster. */
export type Finding = {
  readonly kind: ProblemKind
  readonly node?: string | undefined
  readonly site?: string | undefined
  readonly detail?: string
  /** The tag of the keys that cause the problem. It is a part of these keys, so only admins may see it. */
  readonly tag?: string | undefined
  /** Of a member that is down, or of the member that this node will replace. */
  readonly healing?: NodeHealing | undefined
  /** The time left of the work that ends the problem. */
  readonly etaMs?: number | undefined
  /** Set if the problem began before it was found. */
  readonly sinceMs?: number
}
export type DatedFinding = Finding & { readonly sinceMs: number }

export function isProblemKind(kind: string): kind is ProblemKind {
  return kinds.includes(kind)
}

/** Returns whether the cluster ends a problem without an operator. Its advice then says how and when. */
export function endsByItself({ kind, detail, healing }: Finding): boolean {
  if (kind === 'evicted') return true
  if (detail === 'replacementRefused') return false
  if (healing?.state !== 'rebuilding') return healing?.state === 'due'
  return healing.blocked === undefined && !healing.lacksNodes
}

export function withoutTag<Each extends Pick<Finding, 'tag'>>(finding: Each): Each {
  return { ...finding, tag: undefined }
}

export function isSameProblem(a: Finding, b: Finding): boolean {
  return a.kind === b.kind && a.node === b.node && a.site === b.site
}

/** Adds a start time to each finding: the earliest of its own, those of its entries in `known`, and now. */
export function dated(found: readonly Finding[], known: readonly DatedFinding[], nowMs: number): DatedFinding[] {
  return found.map((finding) => {
    const earlier = known.filter((other) => isSameProblem(finding, other))
    const times = [finding, ...earlier].map(({ sinceMs = nowMs }) => sinceMs)
    return { ...finding, sinceMs: Math.min(nowMs, ...times) }
  })
}

export function worstFirst(findings: readonly DatedFinding[]): DatedFinding[] {
  return findings.toSorted((a, b) => kinds.indexOf(a.kind) - kinds.indexOf(b.kind) || a.sinceMs - b.sinceMs)
}

/** Puts a finding into words. `names` are all nodes or sites that have the same problem. */
export function problemOf(
  { kind, node, site, detail = '', tag, healing, etaMs, sinceMs }: DatedFinding,
  names = [node ?? site ?? ''],
): Problem {
  const { severity, message, advice = detail }: Wording = wordings[kind]
  const words = { who: listOf(names), are: names.length === 1 ? 'is' : 'are', detail }
  const placeholder = site === undefined ? 'NODE' : 'SITE'
  const operand = names.length === 1 ? words.who : placeholder
  // A function capitalizes its own text, which may begin with the name of a node.
  const remedy =
    typeof advice === 'string' ? capitalized(advice) : advice(operand, detail, { ...words, healing, etaMs })
  const cause = tag === undefined ? '' : ` (most of its keys have the tag {${tag}})`
  return { kind, severity, node, site, sinceMs, message: message(words) + cause, advice: remedy }
}

const namesMax = 5

/** Returns "a", "a and b", or "a, b and c". A long list ends with the number of omitted names. */
export function listOf(names: readonly string[]): string {
  const shown =
    names.length > namesMax ? [...names.slice(0, namesMax - 1), `${names.length - namesMax + 1} more`] : names
  return shown.length < 2 ? shown.join('') : `${shown.slice(0, -1).join(', ')} and ${shown.at(-1)}`
}

/** Returns a text such as `the buckets "a" and "b"`. */
export function namedList(noun: string, names: readonly string[]): string {
  return `the ${noun}${names.length === 1 ? '' : 's'} ${listOf(names.map((name) => `"${name}"`))}`
}

export function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1)
}

/** Formats a time in UTC, as the log does. Leaves out the date of today. */
export function timeOf(timeMs: number, nowMs: number): string {
  const [date, time] = new Date(Math.min(timeMs, nowMs)).toISOString().slice(0, 19).split('T')
  return `${new Date(nowMs).toISOString().startsWith(date!) ? '' : `${date} `}${time} UTC`
}
