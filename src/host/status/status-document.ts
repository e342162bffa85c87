/** Builds the document of `/v1/status` from the reports of the nodes. */
import type { ClusterStatus, NodeFigures, NodeStatus, StatusSample, Task } from '../../cluster/status.ts'
import type { Backlog, NodeReport } from '../../replication/repair/reports.ts'
import { type DatedFinding, isProblemKind, listOf, problemOf, worstFirst } from './problems.ts'

export type NodeView = Pick<NodeStatus, 'name' | 'nodeId' | 'state' | 'address' | 'zone' | 'partitions'> & {
  /** Undefined if the node did not respond. */
  readonly report: NodeReport | undefined
  readonly lastReport?: NodeReport | undefined
}

/** The cluster as the serving node sees it. */
export type ClusterView = {
  readonly node: string
  readonly epoch: number
  readonly nodes: readonly NodeView[]
  /** The problems that no node reports about itself. */
  readonly findings: readonly DatedFinding[]
  /** The nodes that moves bring data to, and the number of changes that wait for a commit. */
  readonly receivers: ReadonlySet<string>
  readonly planned: number
}

/** A task counts as stalled after this time without progress, with a known cause and without one. */
const stalledAfterMs = { explained: 5_000, unexplained: 60_000 }
/** The problems with which a node refuses data that it should hold. */
const refusals: readonly string[] = ['diskFull', 'memoryFull', 'keyTooLarge']

export function statusDocument(view: ClusterView, atMs: number): ClusterStatus {
  const reported = view.nodes.flatMap(({ name, report }) =>
    (report?.findings ?? []).map(
      ({ kind, detail, sinceMs }): DatedFinding =>
        isProblemKind(kind)
          ? { kind, detail, sinceMs, node: name }
          : { kind: 'unknown', detail: kind, sinceMs, node: name },
    ),
  )
  const causes = [...view.findings, ...reported]
  const backlogs = view.nodes.flatMap(({ report }) => report?.backlogs ?? [])
  const groups = [...Map.groupBy(backlogs, ({ kind, target }) => `${kind} ${target}`).values()]
  const tasks = groups.map((parts) => taskOf(parts, view, causes, atMs))
  const stalls = tasks.flatMap(({ kind, about, waitsOn }, index): DatedFinding[] => {
    // Hints for a node that is down are expected to wait.
    if (waitsOn.length === 0 || kind === 'hints') return []
    const detail = `${about}, but this has stalled: ${listOf(waitsOn)}`
    return [{ kind: 'stalled', detail, sinceMs: progressMsOf(groups[index]!) }]
  })
  const findings = worstFirst([...causes, ...stalls])
  const problems = findings.map((finding) => problemOf(finding))
  const activities = activitiesOf(view, tasks)
  return {
    atMs,
    node: view.node,
    epoch: view.epoch,
    health: problems[0]?.severity ?? (activities.length > 0 ? 'busy' : 'ok'),
    summary: findings.length > 0 ? problemSummary(findings, atMs) : healthySummary(view, activities),
    problems,
    tasks,
    nodes: view.nodes.map((node) => nodeStatusOf(node, findings, atMs)),
  }
}

function nodeStatusOf(
  { report, lastReport, ...node }: NodeView,
  all: readonly DatedFinding[],
  atMs: number,
): NodeStatus {
  const findings = all.filter((finding) => finding.node === node.name)
  const known = report ?? lastReport
  const figures = known?.figures as NodeFigures | undefined
  return {
    // First, because a peer chooses their names.
    ...figures,
    ...node,
    liveness: report === undefined ? 'down' : 'up',
    sinceMs: findings.find(({ kind }) => kind === 'down')?.sinceMs ?? figures?.startedMs ?? atMs,
    version: known?.version as string,
    url: known?.url,
    problems: findings.map(({ kind }) => kind),
    samples: report?.samples as readonly StatusSample[] | undefined,
    events: report?.events,
  }
}

function progressMsOf(parts: readonly Backlog[]): number {
  return Math.max(...parts.map(({ progressMs }) => progressMs))
}

/** Combines the parts that the nodes have of one task. */
function taskOf(parts: readonly Backlog[], view: ClusterView, findings: readonly DatedFinding[], atMs: number): Task {
  const { kind, target } = parts[0]!
  // Every node counts all moves, so those are not added up.
  const amountOf = (field: 'total' | 'left' | 'blocked'): number =>
    parts.reduce((amount, part) => (kind === 'moves' ? Math.max(amount, part[field]) : amount + part[field]), 0)
  const namesOf = (isWanted: (nodeId: string) => boolean): string[] =>
    view.nodes.filter(({ nodeId }) => isWanted(nodeId)).map(({ name }) => name)
  const awaited = namesOf((nodeId) => parts.some(({ waitsFor }) => waitsFor.includes(nodeId)))
  const isOpenToAll = kind === 'repair' || kind === 'leftOver'
  const receivers = namesOf(
    (nodeId) => isOpenToAll || (kind === 'moves' ? view.receivers.has(nodeId) : nodeId === target),
  )
  const down = findings.filter((each) => each.kind === 'down' && awaited.includes(each.node!))
  const refusing = findings.filter((each) => refusals.includes(each.kind) && receivers.includes(each.node!))
  const barred = findings.filter((each) => each.kind === 'barred' && kind === 'moves')
  const causes = [...down, ...refusing, ...barred].map((finding) => problemOf(finding).message)
  const idleMs = atMs - progressMsOf(parts)
  const isHopeless = amountOf('blocked') >= amountOf('left') || (refusing.length > 0 && !isOpenToAll)
  const unexplained = awaited.length === 0 ? 'the cause is unknown' : `it waits for ${listOf(awaited)}`
  const isStalled =
    causes.length > 0 ? isHopeless || idleMs >= stalledAfterMs.explained : idleMs >= stalledAfterMs.unexplained
  const etas = parts.flatMap(({ etaMs }) => etaMs ?? [])
  const hasEta = !isStalled && causes.length === 0 && etas.length >= (kind === 'moves' ? 1 : parts.length)
  const [node] = namesOf((nodeId) => nodeId === target)
  return {
    kind,
    node,
    ...taskWords(kind, node ?? 'a former member', view),
    done: amountOf('total') - amountOf('left'),
    total: amountOf('total'),
    sinceMs: Math.min(...parts.map(({ sinceMs }) => sinceMs)),
    etaMs: hasEta ? Math.max(...etas) : undefined,
    waitsOn: !isStalled ? [] : causes.length > 0 ? causes : [unexplained],
  }
}

function taskWords(kind: Task['kind'], target: string, { nodes }: ClusterView): Pick<Task, 'about' | 'unit'> {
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
  return nodes.flatMap(({ name, state }) => (state === 'joining' || state === 'leaving' ? `${name} is ${state}` : []))
}

/** Returns what keeps a healthy cluster from being at rest. */
function activitiesOf({ nodes, epoch }: ClusterView, tasks: readonly Task[]): string[] {
  if (tasks.length > 0)
    return tasks.map(({ kind, node, about }) => (kind === 'hints' && node ? `${node} is catching up` : about))
  const starting = nodes.filter(({ report }) => report?.isStarting).map(({ name }) => `${name} is starting`)
  const isAgreed = nodes.every(({ report }) => report?.epoch === epoch)
  return [...moversOf(nodes), ...starting, ...(isAgreed ? [] : ['the nodes are applying a change'])]
}

function healthySummary({ nodes, planned }: ClusterView, activities: readonly string[]): string {
  const up = nodes.length === 1 ? 'the node is up' : `all ${nodes.length} nodes are up`
  const plan = planned === 0 ? '' : ' Planned changes wait for a commit: sunwise cluster plan'
  return `All is well: ${listOf([up, ...activities])}.${plan}`
}

/** Names the worst problem with all nodes that have it, and counts the other problems. */
function problemSummary(findings: readonly DatedFinding[], atMs: number): string {
  const worst = findings[0]!
  const same = findings.filter(({ kind, detail = '' }) => kind === worst.kind && detail === (worst.detail ?? ''))
  const { message, advice } = problemOf(worst, same.map(({ node = '' }) => node).sort())
  // A missing quorum already names the nodes that are down.
  const others = findings.filter((each) => !same.includes(each) && !(worst.kind === 'noQuorum' && each.kind === 'down'))
  const next = others[0] && problemOf(others[0]).message
  const also = next === undefined ? '' : ` Also, ${next}${others.length > 1 ? ` (and ${others.length - 1} more)` : ''}.`
  return `Since ${timeOf(worst.sinceMs, atMs)}, ${message}. ${advice}.${also}`
}

/** Formats a time in UTC, as the log does. Leaves out the date of today. */
function timeOf(timeMs: number, nowMs: number): string {
  const [date, time] = new Date(Math.min(timeMs, nowMs)).toISOString().slice(0, 19).split('T')
  return `${new Date(nowMs).toISOString().startsWith(date!) ? '' : `${date} `}${time} UTC`
}
