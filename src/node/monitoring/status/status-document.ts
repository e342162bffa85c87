/** Builds the document of `/v1/status` from the reports of the nodes. */

import { partitionsLackingCopy } from '../../../cluster/healing/decision.ts'
import { siteOfTarget } from '../../../cluster/replica/replica-map.ts'
import type { NodeReport, RepairBacklog } from '../../../cluster/reports.ts'
import type {
  ClusterStatus,
  Impact,
  NodeFigures,
  NodeStatus,
  SiteStatus,
  StatusNote,
  StatusSample,
  Task,
} from '../../../cluster/status.ts'
import { noActionNeeded } from '../../../cluster/status.ts'
import type { Topology } from '../../../cluster/topology/topology.ts'
import { compareNames } from '../../../model/names.ts'
import { refusalSummary } from '../load/refusal-words.ts'
import { bucketSizesOf } from './bucket-sizes.ts'
import { fewCopiesNotes } from './few-copies.ts'
import { type ImpactInput, impactsOf, unimpaired } from './impact.ts'
import {
  capitalized,
  type DatedFinding,
  endsByItself,
  isProblemKind,
  listOf,
  namedList,
  type ProblemKind,
  problemOf,
  timeOf,
  worstFirst,
} from './problems.ts'
import { slowResourceOf } from './slowness.ts'

export type NodeView = Pick<
  NodeStatus,
  'name' | 'nodeId' | 'state' | 'address' | 'site' | 'zone' | 'partitions' | 'healing'
> & {
  /** Undefined if the node did not respond. */
  readonly report: NodeReport | undefined
  readonly lastReport?: NodeReport | undefined
  /** The node is alive, but sends unreadable messages. So a missing report does not mean that it is down. */
  readonly isUnreadable?: boolean
}

const isUp = ({ report, isUnreadable = false }: NodeView): boolean => report !== undefined || isUnreadable

/** The cluster as the serving node sees it. */
export type ClusterView = Pick<ImpactInput, 'partitions' | 'buckets'> & {
  readonly node: string
  readonly epoch: number
  readonly clusterVersion: number
  readonly replicationFactor: number
  /** The home site of strong buckets. Undefined outside a cluster. */
  readonly home: string | undefined
  readonly nodes: readonly NodeView[]
  /** Other nodes that try to join in vain. They are listed, but count for nothing else. */
  readonly refused?: readonly NodeView[]
  /** The problems that no node reports about itself. */
  readonly findings: readonly DatedFinding[]
  /** The nodes that moves bring data to. */
  readonly receivers: ReadonlySet<string>
  /** Both are undefined outside a cluster. */
  readonly topology?: Topology
  readonly waitingNotes?: readonly StatusNote[]
  /** The running `sunwise compact`, which every member knows as a whole. */
  readonly compaction?: Task | undefined
}

/** A task counts as stuck after this time without progress, with a known cause and without one. */
const stuckAfterMs = { explained: 5_000, unexplained: 60_000 }
/** From this lag on, a site that can be reached has a problem. */
const siteLagMsMax = 60_000
/** The problems that make a node refuse data that it should hold. */
const refusals: readonly string[] = ['diskFull', 'memoryFull', 'keyTooLarge']

/** The problems whose effect on requests `impactsOf` works out. */
const impactCauses: readonly ProblemKind[] = [
  'noQuorum',
  'shardDown',
  'diskFull',
  'memoryFull',
  'siteDown',
  'down',
  'diskStalled',
  'resyncBlocked',
  'levelTooHigh',
]
/** The problems that make no request fail. */
const harmless: readonly ProblemKind[] = [
  'stuck',
  'joinRefused',
  'replacing',
  'evicted',
  'handshakeRefused',
  'barred',
  'restoreUnfinished',
  'siteLags',
  'certificateExpires',
  'memoryLow',
  'partitionLarge',
  'slow',
  'unreplaced',
]
/** The problems that show as the state of their node. */
const conditions: Partial<Record<ProblemKind, string>> = {
  noUsers: 'no users',
  shardDown: 'shard down',
  diskFull: 'disk full',
  memoryFull: 'memory full',
  certificateExpired: 'certificate expired',
  diskStalled: 'disk stalled',
  resyncBlocked: 'resyncing',
  damage: 'damaged',
}
const enoughReplicas = 'all keys have enough replicas for reads and writes'
const impactsInSummaryMax = 3

export function statusDocument(unsorted: ClusterView, atMs: number): ClusterStatus {
  const view = { ...unsorted, nodes: unsorted.nodes.toSorted((a, b) => compareNames(a.name, b.name)) }
  const assumed = view.nodes.map((node) => (isUp(node) ? { ...node, report: node.report ?? unimpaired } : node))
  const impacts = impactsOf({ ...view, nodes: assumed })
  const reported = view.nodes.flatMap(({ name, report }) =>
    (report?.findings ?? []).map(
      ({ kind, detail, tag, sinceMs }): DatedFinding =>
        isProblemKind(kind)
          ? { kind, detail, tag, sinceMs, node: name }
          : { kind: 'unknown', detail: kind, sinceMs, node: name },
    ),
  )
  const sites = sitesOf(view)
  const lagging = sites.flatMap(({ name, nodesUp, lagMs = 0 }): DatedFinding[] =>
    nodesUp > 0 && lagMs >= siteLagMsMax ? [{ kind: 'siteLags', site: name, sinceMs: atMs - lagMs }] : [],
  )
  const healings = new Map(view.nodes.map(({ name, healing }) => [name, healing]))
  const observed = view.findings.map((each) =>
    each.kind === 'down' ? { ...each, healing: healings.get(each.node!) } : each,
  )
  // The cluster knows better than such a node why it is not a member.
  const isOutside = ({ kind, node }: DatedFinding): boolean =>
    (kind === 'waiting' && observed.some((each) => each.kind === 'replacing' && each.node === node)) ||
    (kind === 'evicted' && observed.some((each) => each.node === node))
  const causes = [...observed, ...reported.filter((each) => !isOutside(each)), ...lagging]
  const backlogs = view.nodes.flatMap(({ report }) => report?.backlogs ?? [])
  const groups = [...Map.groupBy(backlogs, ({ kind, target }) => `${kind} ${target}`).values()]
  const tasks = groups.map((parts) => taskOf(parts, view, causes, atMs))
  if (view.compaction !== undefined) tasks.push(view.compaction)
  const stuckTasks = tasks.flatMap(({ kind, about, waitsOn }, index): DatedFinding[] => {
    // Hints for a node that is down are expected to wait.
    if (waitsOn.length === 0 || kind === 'hints') return []
    const detail = `${about}, but this is stuck: ${listOf(waitsOn)}`
    return [{ kind: 'stuck', detail, sinceMs: progressMsOf(groups[index]!) }]
  })
  const fails = impacts.some(({ effect }) => effect === 'fail')
  // Leave out `requestsFail` if the impacts say more precisely which requests fail.
  const explained = (): DatedFinding[] => [
    ...causes.filter(({ kind }) => !fails || kind !== 'requestsFail'),
    ...unreportedCauses(view, impacts, atMs),
  ]
  const findings = worstFirst([...(impacts.length > 0 ? explained() : causes), ...stuckTasks]).map((each) =>
    withEta(each, tasks),
  )
  const problems = [...Map.groupBy(findings, ({ kind }) => kind).values()]
    .flatMap((same) => same.sort((a, b) => compareNames(subjectOf(a), subjectOf(b))))
    .map((finding) => problemOf(finding))
  const activities = activitiesOf(view, tasks)
  // Refusals are no problem of the cluster, so they change only the summary, and not the health.
  const refusals = refusalSummary(view.nodes.flatMap(({ report }) => report?.refusals ?? []))
  const up = upIn(view)
  const fewCopies = view.topology ? fewCopiesNotes(view.topology, view.buckets, (nodeId) => up.has(nodeId)) : []
  const summary = (): string => {
    if (impacts.length > 0) return impactSummary(view, impacts, findings, atMs) + alsoRefused(refusals)
    if (findings.length === 0) return healthySummary(view, activities, fewCopies, refusals)
    return (
      (findings.every(endsByItself) ? healingSummary : problemSummary)(view, findings, atMs) + alsoRefused(refusals)
    )
  }
  return {
    atMs,
    node: view.node,
    epoch: view.epoch,
    clusterVersion: view.clusterVersion,
    replicationFactor: view.replicationFactor,
    health:
      fails || reported.some(({ kind }) => kind === 'waiting')
        ? 'critical'
        : (problems[0]?.severity ?? (activities.length > 0 ? 'busy' : 'ok')),
    summary: summary(),
    partitionsLackingCopy: lackingIn(view),
    impacts,
    problems,
    notes: [...fewCopies, ...(view.waitingNotes ?? [])],
    tasks,
    sites,
    nodes: [...view.nodes, ...(view.refused ?? [])].map((node) => nodeStatusOf(node, findings, atMs)),
    buckets: bucketSizesOf(view),
  }
}

/** Adds the time left of the task that ends a problem. */
function withEta(finding: DatedFinding, tasks: readonly Task[]): DatedFinding {
  if (finding.healing?.state !== 'rebuilding' && !endsByItself(finding)) return finding
  const task = tasks.find(({ kind, node }) =>
    finding.kind === 'evicted' ? kind === 'leftOver' && node === finding.node : kind === 'moves',
  )
  return { ...finding, etaMs: task?.etaMs }
}

function upIn({ nodes }: ClusterView): ReadonlySet<string> {
  return new Set(nodes.filter(isUp).map(({ nodeId }) => nodeId))
}

function lackingIn(view: ClusterView): number {
  const up = upIn(view)
  return partitionsLackingCopy(view, (nodeId) => up.has(nodeId))
}

/** Returns a clause that says how many partitions lack a copy, or an empty string if none does. */
function lackingText(view: ClusterView): string {
  const count = lackingIn(view)
  return count === 0 ? '' : `${count} of ${view.partitions.length} partitions ${count === 1 ? 'lacks' : 'lack'} a copy`
}

function sitesOf({ nodes, home }: ClusterView): SiteStatus[] {
  const members = nodes.filter(({ state }) => state !== 'standalone' && state !== 'waiting')
  const lags = members.flatMap(({ report }) => report?.lags ?? [])
  const sites = [...Map.groupBy(members, ({ site }) => site)].map(([name, inSite]): SiteStatus => {
    const reported = lags.flatMap(({ site, lagMs }) => (site === name ? lagMs : []))
    const nodesUp = inSite.filter(isUp).length
    const lagMs = reported.length === 0 ? undefined : Math.max(...reported)
    return { name, isHome: name === home, nodes: inSite.length, nodesUp, lagMs }
  })
  return sites.sort((a, b) => compareNames(a.name, b.name))
}

/** Returns whether a finding says that a node is down, alone or with its site. */
function isDown({ kind, node, site }: DatedFinding, view: Pick<NodeView, 'name' | 'site'>): boolean {
  return (kind === 'down' && node === view.name) || (kind === 'siteDown' && site === view.site)
}

/** Returns the causes of impacts that are not a problem by themselves, so that no node reports them. */
function unreportedCauses(view: ClusterView, impacts: readonly Impact[], atMs: number): DatedFinding[] {
  const failing = new Set(impacts.flatMap(({ partitions }) => partitions))
  const resyncs = view.nodes.flatMap(({ name, report }): DatedFinding[] => {
    if (!report?.impaired.resyncing.some((partition) => failing.has(partition))) return []
    const sinceMs = report.backlogs.find(({ kind }) => kind === 'resync')?.sinceMs ?? atMs
    return [{ kind: 'resyncBlocked', node: name, sinceMs }]
  })
  const allWell = view.nodes.map((node) => ({ ...node, report: unimpaired }))
  const failsAnyway = impactsOf({ ...view, nodes: allWell }).length > 0
  return failsAnyway ? [...resyncs, { kind: 'levelTooHigh', sinceMs: atMs }] : resyncs
}

function conditionOf(
  report: NodeReport,
  state: NodeView['state'],
  findings: readonly DatedFinding[],
): NodeStatus['condition'] {
  const worst = findings.find(({ kind }) => kind in conditions)
  if (worst !== undefined) return { text: conditions[worst.kind]!, severity: problemOf(worst).severity }
  const slow = findings.find(({ kind }) => kind === 'slow')
  if (slow !== undefined) return { text: `slow ${slowResourceOf(slow.detail).noun}`, severity: 'warning' }
  if (state !== 'normal') return undefined
  if (report.isStarting) return { text: 'starting', severity: 'busy' }
  return report.impaired.resyncing.length > 0 ? { text: 'resyncing', severity: 'busy' } : undefined
}

function nodeStatusOf(view: NodeView, all: readonly DatedFinding[], atMs: number): NodeStatus {
  const { report, lastReport, isUnreadable, ...node } = view
  const findings = all.filter((finding) => finding.node === node.name || isDown(finding, node))
  const known = report ?? lastReport
  const figures = known && ownFiguresOf(known)
  return {
    // The figures come first. A peer chooses their names, and must not overwrite the fields below.
    ...figures,
    ...node,
    ...(figures !== undefined && !isUp(view) && { ledPartitions: 0 }),
    liveness: isUp(view) ? 'up' : 'down',
    condition:
      isUnreadable && report === undefined
        ? { text: 'unreadable', severity: 'warning' }
        : report && conditionOf(report, node.state, findings),
    sinceMs: all.find((finding) => isDown(finding, node))?.sinceMs ?? figures?.startedMs ?? atMs,
    version: known?.version as string,
    ...(known && { clusterVersions: { oldest: known.clusterVersions.oldest, newest: known.clusterVersions.newest } }),
    url: known?.url,
    problems: findings.map(({ kind }) => kind),
    samples: report?.samples as readonly StatusSample[] | undefined,
    events: report?.events,
  }
}

/** Leaves out the figures about other nodes, whose names have a colon. */
function ownFiguresOf({ figures }: NodeReport): NodeFigures {
  return Object.fromEntries(Object.entries(figures).filter(([name]) => !name.includes(':'))) as NodeFigures
}

function progressMsOf(parts: readonly RepairBacklog[]): number {
  return Math.max(...parts.map(({ progressMs }) => progressMs))
}

/** Combines the backlogs that several nodes report for the same task. */
function taskOf(
  parts: readonly RepairBacklog[],
  view: ClusterView,
  findings: readonly DatedFinding[],
  atMs: number,
): Task {
  const { kind, target } = parts[0]!
  // Every node counts all moves, so those are not added up. The ring shows the serving node's epoch.
  const own = view.nodes.find(({ name }) => name === view.node)?.report?.backlogs.find((each) => each.kind === 'moves')
  const amountOf = (field: 'total' | 'left' | 'blocked'): number =>
    kind === 'moves' && own !== undefined && field === 'left'
      ? own.left
      : parts.reduce((amount, part) => (kind === 'moves' ? Math.max(amount, part[field]) : amount + part[field]), 0)
  const namesOf = (isWanted: (nodeId: string) => boolean): string[] =>
    view.nodes.filter(({ nodeId }) => isWanted(nodeId)).map(({ name }) => name)
  const site = target === undefined ? undefined : siteOfTarget(target)
  const awaited = view.nodes.filter(
    (node) => node.site === site || parts.some(({ waitsFor }) => waitsFor.includes(node.nodeId)),
  )
  const isOpenToAll = kind === 'repair' || kind === 'leftOver'
  const receivers = namesOf(
    (nodeId) => isOpenToAll || (kind === 'moves' ? view.receivers.has(nodeId) : nodeId === target),
  )
  const down = findings.filter((each) => awaited.some((node) => isDown(each, node)))
  const atReceivers = findings.filter((each) => receivers.includes(each.node!))
  const full = atReceivers.filter((each) => refusals.includes(each.kind))
  // A full node has no headroom either, which need not be said.
  const nearlyFull = atReceivers.filter(
    (each) => each.kind === 'noHeadroom' && !full.some(({ node }) => node === each.node),
  )
  const refusing = kind === 'moves' ? [...full, ...nearlyFull] : full
  const barred = findings.filter((each) => each.kind === 'barred' && kind === 'moves')
  const causes = [...down, ...refusing, ...barred].map((finding) => problemOf(finding).message)
  const idleMs = atMs - progressMsOf(parts)
  const cannotFinish = amountOf('blocked') >= amountOf('left') || (refusing.length > 0 && !isOpenToAll)
  const unexplained =
    awaited.length === 0 ? 'the cause is unknown' : `it waits for ${listOf(awaited.map(({ name }) => name))}`
  // A busy receiver may miss one report, and only its report shows that data moves.
  const mayBeBusy = kind === 'moves' && amountOf('blocked') === 0 && causes.length === down.length
  const isStuck =
    causes.length > 0 && !mayBeBusy
      ? cannotFinish || idleMs >= stuckAfterMs.explained
      : idleMs >= stuckAfterMs.unexplained
  const etas = parts.flatMap(({ etaMs }) => etaMs ?? [])
  const hasEta = !isStuck && causes.length === 0 && etas.length >= (kind === 'moves' ? 1 : parts.length)
  const [node] = namesOf((nodeId) => nodeId === target)
  const stuckCauses = causes.length > 0 ? causes : [unexplained]
  return {
    kind,
    node,
    site,
    ...taskWords(kind, node ?? (site === undefined ? 'a former member' : `the site ${site}`), view),
    done: amountOf('total') - amountOf('left'),
    total: amountOf('total'),
    sinceMs: Math.min(...parts.map(({ sinceMs }) => sinceMs)),
    etaMs: hasEta ? Math.max(...etas) : undefined,
    waitsOn: isStuck ? stuckCauses : [],
  }
}

function taskWords(kind: RepairBacklog['kind'], target: string, { nodes }: ClusterView): Pick<Task, 'about' | 'unit'> {
  const unit = 'partitions'
  switch (kind) {
    case 'moves':
      return { about: listOf(moversOf(nodes)) || 'partitions are moving to other nodes', unit }
    case 'repair':
      return { about: 'the nodes are comparing all replicas', unit: 'pairs of replicas' }
    case 'resync':
      return { about: `${target} may lack data and is comparing its partitions with the other replicas`, unit }
    case 'hints':
      return { about: `other nodes keep writes that ${target} missed`, unit: 'writes' }
    case 'leftOver':
      return { about: `${target} is handing over partitions that it no longer owns`, unit }
  }
}

function moversOf(nodes: readonly NodeView[]): string[] {
  return nodes.flatMap(({ name, state, healing }) => {
    if (healing?.state === 'rebuilding' && healing.change === 'eviction') return `${name} is being evicted`
    return state === 'joining' || state === 'leaving' ? `${name} is ${state}` : []
  })
}

/** Describes the background work and the changes that are under way in a healthy cluster. */
function activitiesOf({ nodes, epoch }: ClusterView, tasks: readonly Task[]): string[] {
  const starting = startingOf(nodes).map(({ name }) => `${name} is starting`)
  const work = tasks.map(({ kind, node, site, about }) => {
    const target = node ?? (site && `the site ${site}`)
    return kind === 'hints' && target ? `${target} is catching up` : about
  })
  if (work.length > 0) return [...starting, ...work]
  const isAgreed = nodes.every(({ report }) => report?.epoch === epoch)
  return [...moversOf(nodes), ...starting, ...(isAgreed ? [] : ['the nodes are applying a change'])]
}

function startingOf(nodes: readonly NodeView[]): NodeView[] {
  return nodes.filter(({ state, report }) => state === 'normal' && report?.isStarting)
}

/** Returns the next step of a change that an operator has begun, as a sentence after a space. */
function nextStepOf({ nodes, waitingNotes = [], clusterVersion }: ClusterView): string {
  if (waitingNotes.length > 0) return waitingNotes.map(({ message, advice }) => ` ${message}. ${advice}.`).join('')
  const newest = Math.min(...nodes.map(({ report }) => report?.clusterVersions.newest ?? 0))
  return newest > clusterVersion ? ` To switch to cluster version ${newest}, run: sunwise cluster upgrade` : ''
}

function healthySummary(
  view: ClusterView,
  activities: readonly string[],
  fewCopies: readonly StatusNote[],
  refusals: string,
): string {
  const { nodes } = view
  const advice = nextStepOf(view)
  const ready = nodes.length - startingOf(nodes).length
  if (ready < nodes.length)
    return `${ready} of ${nodes.length} nodes ${ready === 1 ? 'is' : 'are'} ready: ${listOf(activities)}.${advice}${alsoRefused(refusals)}`
  const up = nodes.length === 1 ? 'the node is up' : `all ${nodes.length} nodes are up`
  const state = listOf([up, ...activities])
  if (refusals !== '') return `${capitalized(state)}, but ${refusals}. ${refusalAdvice}${advice}`
  const [few] = fewCopies
  return few ? `${capitalized(state)}, but ${few.message}. ${few.advice}.${advice}` : `All is well: ${state}.${advice}`
}

const refusalAdvice = 'To see who has sent them and what helps, run: sunwise top.'
const alsoRefused = (refusals: string): string => refusals && ` Also, ${refusals}. ${refusalAdvice}`

/** Returns a summary that says what fails or is degraded, then all its causes, then the advice for them. */
function impactSummary(
  view: ClusterView,
  impacts: readonly Impact[],
  findings: readonly DatedFinding[],
  atMs: number,
): string {
  const failures = impacts.slice(0, impactsInSummaryMax).map(({ message }) => capitalized(message))
  if (impacts.length > impactsInSummaryMax) failures.push('Further operations are affected too')
  const causes = findings.filter(({ kind }) => impactCauses.includes(kind))
  const noQuorum = causes.find(({ kind }) => kind === 'noQuorum')
  const groupOf = (each: DatedFinding): string =>
    each.kind === 'down' && noQuorum === undefined ? commonAdviceOf(each) : each.kind
  const problems = [...Map.groupBy(causes, groupOf).values()].flatMap((same) => {
    const { kind } = same[0]!
    const names = nodesWith(same)
    if (kind !== 'down' || noQuorum === undefined) return kind === 'noQuorum' ? [] : problemOf(same[0]!, names)
    const isLost = same.every(({ detail }) => detail === 'replacementRefused')
    // The serving node may be the one that is cut off.
    return { ...problemOf(isLost ? same[0]! : noQuorum), message: `${view.node} cannot reach ${listOf(names)}` }
  })
  // The impact began when the last of its causes did.
  const times = causes.flatMap(({ kind, sinceMs }) => (kind === 'levelTooHigh' ? [] : sinceMs))
  const why = problems.map(({ message }) => message).join(', and ')
  const cause = times.length > 0 ? `Since ${timeOf(Math.max(...times), atMs)}, ${why}` : capitalized(why)
  const sentences = [...failures, cause, lackingText(view), ...problems.map(({ advice }) => advice)].filter(
    (text) => text !== '',
  )
  // The refused node may be the operator's attempt to end the impact.
  const refused = findings.find(({ kind }) => kind === 'joinRefused')
  if (refused !== undefined) sentences.push(`But ${problemOf(refused).message}`, problemOf(refused).advice)
  const others = findings.filter((each) => !causes.includes(each) && each !== refused && each.kind !== 'stuck')
  return `${sentences.join('. ')}.${alsoText(others)}`
}

/** Returns the summary for problems that all end by themselves: first how and when, and then what they are. */
function healingSummary(view: ClusterView, findings: readonly DatedFinding[], atMs: number): string {
  const groupedBy = (keyOf: (finding: DatedFinding) => string) =>
    [...Map.groupBy(findings, keyOf).values()].map((same) => problemOf(same[0]!, nodesWith(same)))
  // A node that will replace a member has the same advice as that member.
  const outlooks = groupedBy(commonAdviceOf).flatMap(({ kind, advice }) => (kind === 'replacing' ? [] : `${advice}.`))
  const causes = groupedBy(({ kind }) => kind).map(({ message }) => message)
  const since = `Since ${timeOf(findings[0]!.sinceMs, atMs)}, ${causes.join(', and ')}.`
  const lacking = lackingText(view)
  return [...outlooks, noActionNeeded, since, ...(lacking === '' ? [] : [`${lacking}, but ${enoughReplicas}.`])].join(
    ' ',
  )
}

/** Says whether requests fail, names the worst problem with all its nodes, and counts the other problems. */
function problemSummary(view: ClusterView, all: readonly DatedFinding[], atMs: number): string {
  const { nodes } = view
  const failures = all.filter(({ kind }) => kind === 'requestsFail')
  const findings = all.filter(({ kind }) => kind !== 'requestsFail')
  const failure = failures[0] && problemOf(failures[0], nodesWith(failures))
  const isServed = findings.every(({ kind }) => impactCauses.includes(kind) || harmless.includes(kind))
  // Nothing is known of the clients of a site that cannot be reached.
  const reached = new Set(nodes.flatMap(({ site, report }) => (report === undefined ? [] : site)))
  const where = nodes.every(({ site }) => reached.has(site)) ? '' : ` in ${namedList('site', [...reached].sort())}`
  const impact = failure ? `${capitalized(failure.message)}. ` : ''
  const reassurance = !failure && isServed ? enoughReplicas + where : ''
  const copies = [lackingText(view), reassurance].filter((text) => text !== '').join(', but ')
  const worst = findings[0]
  if (worst === undefined) return `${impact}${failure!.advice}.`
  const same = findings
    .filter(({ kind, detail = '' }) => kind === worst.kind && detail === (worst.detail ?? ''))
    .filter((each) => commonAdviceOf(each) === commonAdviceOf(worst))
  const { message, advice } = problemOf(worst, nodesWith(same))
  // A missing quorum already names the nodes that are down.
  const others = findings.filter((each) => !same.includes(each) && !(worst.kind === 'noQuorum' && each.kind === 'down'))
  return `${impact}Since ${timeOf(worst.sinceMs, atMs)}, ${message}. ${copies && `${capitalized(copies)}. `}${advice}.${alsoText(others)}`
}

/** Returns the advice without the node's name, also in a command. Members that are down may have different outlooks. */
function commonAdviceOf(finding: DatedFinding): string {
  return problemOf(finding, []).advice.replace(/(?<=--replaces) \S+|(?<=cluster remove) \S+$/g, '')
}

function subjectOf({ node, site }: DatedFinding): string {
  return node ?? site ?? ''
}

function nodesWith(findings: readonly DatedFinding[]): string[] {
  return findings.map(subjectOf).sort(compareNames)
}

function alsoText([next, ...rest]: readonly DatedFinding[]): string {
  return next === undefined
    ? ''
    : ` Also, ${problemOf(next).message}${rest.length > 0 ? ` (and ${rest.length} more)` : ''}.`
}
