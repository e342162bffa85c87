/** The HTTP listener of one thread, with that thread's coordinator. */

import { setTimeout as delay } from 'node:timers/promises'
import { Limits } from '../config.ts'
import { Authenticator } from '../server/auth/authenticator.ts'
import { HttpCounters, renderHttpMetrics } from '../server/http/counters.ts'
import { createHttpServer, type HttpServer, type HttpServerOptions } from '../server/http/server.ts'
import { warmUp } from '../server/http/warm-up.ts'
import type { ListenAddress, ListenOptions } from '../server/listener.ts'
import { ControlWord } from '../storage/shard-memory.ts'
import { diskFullWarning } from '../storage/space/disk-reserve.ts'
import { initCommandOf, lacksUsers, waitsForCluster } from './member/bootstrap-messages.ts'
import { clockWarning, type MemberStatus, oversizedWarning, SharedStatus } from './member/shared-status.ts'
import { renderProcessMetrics, renderShardMetrics } from './metrics.ts'
import { DescriptorGuard } from './os/resource-limits.ts'
import type { HttpInit } from './threads/messages.ts'
import type { ThreadRuntime } from './threads/thread-runtime.ts'
import { version } from './version.ts'

export type ThreadHttpOptions = {
  readonly http: HttpInit
  /** Number of this listener within the node. */
  readonly listener: number
  readonly runtime: ThreadRuntime
  /** Shows the state of a cluster member. Undefined if the node is in no cluster. */
  readonly statusMemory: SharedArrayBuffer | undefined
  /** Control words of all shards. */
  readonly controls: () => readonly Int32Array[]
  /** Writes a line to the operator's log. */
  readonly report: (line: string) => void
}

const warmUpPollMs = 50

/** Why a node should get no requests, by its membership state. */
const statusProblems: Readonly<Record<Exclude<MemberStatus, 'noCluster'>, string | undefined>> = {
  waiting: 'the node is not yet a member of its cluster',
  member: undefined,
  removed: 'the node is no longer a member of its cluster',
}

/** Starts listening. Rejects with a coded error such as ADDRESS_IN_USE. */
export async function startThreadHttp(
  { http, listener, runtime, statusMemory, controls, report }: ThreadHttpOptions,
  where: ListenOptions,
): Promise<{ readonly server: HttpServer; readonly address: ListenAddress }> {
  const counters = http.counters.map((buffer) => new HttpCounters(buffer))
  const sharedStatus = statusMemory && new SharedStatus(statusMemory)
  if (sharedStatus !== undefined)
    runtime.buckets.isCurrent = () => runtime.clock.monotonicMs() < sharedStatus.currentUntilMs
  const unready = (): string[] => {
    const down = runtime.readers.flatMap((reader, shard) => (reader.isUp ? [] : [`shard ${shard} is recovering`]))
    const memberStatus = sharedStatus?.memberStatus ?? 'member'
    const isLocked = !http.allowsOpenStore && runtime.users.isOpen
    const problem =
      memberStatus === 'noCluster'
        ? waitsForCluster(initCommandOf(where, where.certificate !== undefined))
        : (statusProblems[memberStatus] ?? (isLocked ? lacksUsers : undefined))
    return problem === undefined ? down : [...down, problem]
  }
  const warnings = (): string[] => [
    ...diskWarnings(controls()),
    ...quorumWarnings(sharedStatus?.quorumsMissing ?? 0),
    ...(sharedStatus?.hasOversizedKeys === true ? [oversizedWarning] : []),
    ...clockWarnings(sharedStatus?.clockOffsetMs ?? 0),
    ...[sharedStatus?.barredWarning].filter((warning) => warning !== undefined),
  ]
  let hasWarmUpTime = http.warmUpMs > 0
  const isWarmingUp = (): boolean => hasWarmUpTime && server.awaitsFirstClient
  const readyProblems = (): string[] => {
    const problems = unready()
    return problems.length === 0 && isWarmingUp() ? ['the node is warming up'] : problems
  }
  const options: HttpServerOptions = {
    authenticator: new Authenticator({
      users: runtime.users,
      allowsOpenStore: http.allowsOpenStore,
      memory: http.loginMemory,
      clock: runtime.clock,
      onFailure: () => counters[listener]!.authenticationFailed(),
    }),
    coordinator: runtime.coordinator,
    cluster: runtime.cluster,
    buckets: runtime.buckets,
    users: runtime.users,
    clock: runtime.clock,
    limits: http.limits,
    counters: counters[listener]!,
    logger: { error: (message, fields) => report([message, textOf(fields)].filter(Boolean).join(': ')) },
    requestIdPrefix: `${http.nodeId.slice(0, 4)}${listener.toString(36)}${Math.floor(Math.random() * 46656).toString(36)}-`,
    health: { liveProblems: () => [], readyProblems, readyWarnings: warnings },
    metrics: () =>
      renderShardMetrics(controls()) +
      renderHttpMetrics(counters) +
      (sharedStatus?.render() ?? '') +
      renderProcessMetrics(),
    version,
    nodeId: http.nodeId,
    allowedHosts: http.allowedHosts,
    descriptors: new DescriptorGuard('client'),
  }
  const server = createHttpServer(options)
  const address = await server.listen(where)

  /**
   * Starts when the node can serve. Stops when the first client arrives, to free the CPU for it.
   */
  async function warmUpWhenReady(): Promise<void> {
    while (isWarmingUp() && unready().length > 0) await delay(warmUpPollMs, undefined, { ref: false })
    setTimeout(() => {
      hasWarmUpTime = false
    }, http.warmUpMs).unref()
    // A restarted node checks whether it can keep its actor. A write meanwhile forces a new one.
    const isActorSure = (control: Int32Array): boolean => Atomics.load(control, ControlWord.needsNewActor) === 0
    // Even a write that fails its precondition stores a hint for each replica that is down.
    const mayWrite = (): boolean => controls().every(isActorSure) && (sharedStatus?.areAllAlive ?? true)
    if (isWarmingUp()) await warmUp(options, { isOver: () => !isWarmingUp(), mayWrite })
  }
  if (hasWarmUpTime) warmUpWhenReady().catch((error: unknown) => report(`The warm-up was skipped: ${String(error)}`))
  return { server, address }
}

function textOf(fields: Readonly<Record<string, unknown>>): string {
  const printable = (value: unknown): unknown => (value instanceof Error ? (value.stack ?? value.message) : value)
  return Object.entries(fields)
    .map(([name, value]) => `${name} ${printable(value)}`)
    .join(', ')
}

/** A warning only: reads still work when the disk is full, so the node stays ready. */
function diskWarnings(controls: readonly Int32Array[]): string[] {
  return controls.some((control) => Atomics.load(control, ControlWord.diskFull) === 1) ? [diskFullWarning] : []
}

function clockWarnings(offsetMs: number): string[] {
  return Math.abs(offsetMs) > Limits.clockOffsetMsMax ? [clockWarning(offsetMs)] : []
}

/** Only a warning: the node still serves some keys, and other nodes may be no better off. */
function quorumWarnings(missing: number): string[] {
  return missing === 0 ? [] : ['too few of the other nodes respond: some keys cannot be read or written']
}
