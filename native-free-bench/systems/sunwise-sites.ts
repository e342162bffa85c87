/** Sunwise servers in two sites. All traffic between nodes passes the proxy of `dev --sites`. */

import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { Agent, type IncomingMessage, request } from 'node:http'
import { constants, setPriority } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { PeerLinks } from '../../src/cli/node/peer-links.ts'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { unusedPort } from '../../test/support/unused-port.ts'
import { connect } from '../harness/build.ts'
import type { Measurement, System, WarmUp } from '../harness/case.ts'
import type { WarmUpLimits } from '../harness/warm-up.ts'
import { Dataset, keyText } from '../load/dataset.ts'
import { httpGets, httpGetsAndPuts, httpIncrements, httpPuts, httpRequest } from '../load/http-requests.ts'
import { type LoadOptions, type LoadResult, type RequestSource, sendLoad } from '../load/socket-load.ts'
import { recordSteps } from '../load/time-series.ts'
import { waitUntil, waitUntilOk } from './processes.ts'
import { sendChecked, unpipelined, warmUpWith } from './server-under-load.ts'
import { Cluster, type SunwiseNode } from './sunwise-servers.ts'

export const roundTripMs = 80
/** A slow cluster should miss its target, and not fail the case. */
const catchUpMsMax = 1_200_000

export type SitesOptions = {
  readonly directory: string
  readonly nodesPerSite: number
  readonly keys: number
  readonly perSecond: number
  /** Duration of each phase of a round. */
  readonly phaseMs: number
  readonly warmUp: WarmUpLimits
}

type Sites = {
  readonly links: PeerLinks
  /** The nodes of the home. */
  readonly east: readonly SunwiseNode[]
  readonly west: readonly SunwiseNode[]
  /** Resolves when no site lags, and all nodes reach each other. */
  caughtUp(): Promise<void>
  /** Sends `load` until its cost is level, and waits until the sites have caught up. */
  warmUpAt(load: LoadOptions, limits: WarmUpLimits): Promise<WarmUp>
  close(): Promise<void>
}

/** Founds a cluster with these numbers of nodes in its sites, and loads `data` into both. */
async function startSites(directory: string, east: number, west: number, data?: Dataset, westDirectory = directory) {
  const links = new PeerLinks(roundTripMs)
  const seeds: string[] = []
  for (let node = 0; node < east + west; node++)
    seeds.push(await links.add({ name: `${node}`, port: await unusedPort(), site: node < east ? 'east' : 'west' }))
  const flagsOf = (node: number): string[] => [
    ...links.flagsOf(`${node}`),
    ...(node < east ? [] : [`--data-dir=${mkdtempSync(join(westDirectory, 'west-'))}`]),
  ]
  const cluster = await Cluster.found(directory, { seeds, flagsOf })
  const caughtUp = (): Promise<void> =>
    waitUntil(
      'the sites have caught up',
      async () => {
        const { sites, nodes } = (await (await fetch(`${cluster.nodes[0]!.origin}/v1/status`)).json()) as ClusterStatus
        return nodes.every(({ liveness }) => liveness === 'up') && sites.every(({ lagMs }) => lagMs === 0 || west === 0)
      },
      catchUpMsMax,
    )
  if (data !== undefined) await cluster.load(data, 'default')
  await caughtUp()
  const close = async (): Promise<void> => {
    await cluster.processes.close()
    links[Symbol.dispose]()
  }
  const warmUpAt: Sites['warmUpAt'] = async (load, limits) => {
    const warmUp = await warmUpWith(cluster.processes, load, limits)
    await caughtUp()
    return warmUp
  }
  const nodes = { east: cluster.nodes.slice(0, east), west: cluster.nodes.slice(east) }
  return { links, ...nodes, caughtUp, warmUpAt, close } satisfies Sites
}

const startBoth = ({ directory, nodesPerSite }: SitesOptions, data?: Dataset): Promise<Sites> =>
  startSites(directory, nodesPerSite, nodesPerSite, data)

function loadAt(
  nodes: readonly SunwiseNode[],
  requests: LoadOptions['requests'],
  concurrency = unpipelined,
): LoadOptions {
  return { ports: nodes.map(({ port }) => port), requests, ...concurrency }
}

/**
 * Warms up all nodes, and then sends a low rate for a while. The replicas meanwhile compare all
 * that the peak load has changed, which must not coincide with a fault.
 */
async function warmUpAndSettle(
  sites: Sites,
  requests: LoadOptions['requests'],
  options: SitesOptions,
): Promise<WarmUp> {
  const load = loadAt([...sites.east, ...sites.west], requests)
  const warmUp = await sites.warmUpAt(load, options.warmUp)
  await sendLoad(load, 6 * options.phaseMs, options.perSecond)
  await sites.caughtUp()
  return warmUp
}

const p99MsOf = ({ latency }: LoadResult): number => latency.percentile(99) / 1e6

/** Lets a node use only the CPU time that others leave. On Linux, each thread has its own priority. */
function runInBackground({ pid }: SunwiseNode): void {
  const threads = process.platform === 'linux' ? readdirSync(`/proc/${pid}/task`).map(Number) : [pid]
  for (const thread of threads) setPriority(thread, constants.priority.PRIORITY_LOW)
}

/** Compares the p99 of gets and of puts with that of a cluster in one site. */
export async function latency(options: SitesOptions): Promise<System> {
  const { directory, nodesPerSite, keys, perSecond, phaseMs } = options
  const data = new Dataset(keys)
  // A real site has its own machines, and takes neither disk time nor CPU time from the other.
  const inMemory = mkdtempSync(join(existsSync('/dev/shm') ? '/dev/shm' : directory, 'sunwise-bench-'))
  process.once('exit', () => rmSync(inMemory, { recursive: true, force: true }))
  const [one, two] = await Promise.all([
    startSites(directory, nodesPerSite, 0, data),
    startSites(directory, nodesPerSite, nodesPerSite, data, inMemory),
  ])
  // At the moderate rate, V8 would still be compiling the servers in the measured rounds.
  const warmUp = async (): Promise<WarmUp> => {
    const ofOne = await one.warmUpAt(loadAt(one.east, httpGetsAndPuts(data)), options.warmUp)
    const ofTwo = await two.warmUpAt(loadAt(two.east, httpGetsAndPuts(data)), options.warmUp)
    for (const node of two.west) runInBackground(node)
    return ofOne.isLevel ? ofTwo : ofOne
  }
  const run = async (): Promise<Measurement> => {
    const metrics: Record<string, number> = {}
    let value = 0
    for (const [name, requests] of Object.entries({ get: httpGets(data), put: httpPuts(data) })) {
      const measure = async ({ east }: Sites) => p99MsOf(await sendChecked(loadAt(east, requests), phaseMs, perSecond))
      const [inOne, inTwo] = [await measure(one), await measure(two)]
      metrics[`${name} p99 ms`] = inTwo
      metrics[`${name} p99 ms in one site`] = inOne
      value = Math.max(value, inTwo / inOne)
    }
    return { value, metrics }
  }
  return { warmUp, run, close: async () => void (await Promise.all([one.close(), two.close()])) }
}

/** Counts the failed requests in both sites around a partition, and in the west around the loss of the east. */
export async function partitionAndLoss(options: SitesOptions): Promise<System> {
  const { keys, perSecond, phaseMs } = options
  const data = new Dataset(keys)
  const sites = await startBoth(options, data)
  const { links, east, west, caughtUp, close } = sites
  /** Starts the fault while requests are in flight. */
  const loadDuring = async (nodes: readonly SunwiseNode[], phases: number, fault: () => Promise<unknown>) => {
    const load = sendLoad(loadAt(nodes, httpGetsAndPuts(data)), phases * phaseMs, perSecond)
    return (await Promise.all([load, delay(phaseMs).then(fault)]))[0]
  }
  const run = async (): Promise<Measurement> => {
    const cut = await loadDuring([...east, ...west], 5, async () => {
      links.cutOff('east')
      await delay(3 * phaseMs)
      links.heal()
    })
    await caughtUp()
    const loss = await loadDuring(west, 4, () => Promise.all(east.map((node) => node.kill())))
    return {
      value: cut.failures + loss.failures,
      metrics: {
        requests: cut.responses + loss.responses,
        'failed around the partition': cut.failures,
        'p99 ms around the partition': p99MsOf(cut),
        'p99 ms around the loss': p99MsOf(loss),
      },
    }
  }
  return { warmUp: () => warmUpAndSettle(sites, httpGetsAndPuts(data), options), run, close }
}

/** A merging bucket gets increments, and the others get puts. */
const bucketsByKind = { available: 'default', merging: 'counters', strong: 'strong' }
const stepsPerPhase = 20
/** Longer than the servers' own time limit. */
const responseTimeoutMs = 15_000

/** Writes one key, and rejects if that fails. The client would hide failures, because it retries in the other site. */
async function writeOnce(agent: Agent, { origin }: SunwiseNode, bucket: string, data: Dataset): Promise<void> {
  const index = data.nextIndex()
  const isIncrement = bucket === bucketsByKind.merging
  const url = `${origin}/v1/kv/${bucket}/${keyText(index)}${isIncrement ? '?increment=1' : ''}`
  const options = { agent, method: isIncrement ? 'POST' : 'PUT', signal: AbortSignal.timeout(responseTimeoutMs) }
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request(url, options, resolve)
      .on('error', reject)
      .end(isIncrement ? '' : data.value(index))
  })
  const body = await text(response)
  if (response.statusCode! >= 300) throw new Error(`A write to ${url} failed: ${body}`)
}

/** Records the writes of both sites to each kind of bucket, before, during and after a network partition. */
export async function writesAroundPartition(options: SitesOptions & { readonly partitionMs: number }): Promise<System> {
  const { keys, perSecond, partitionMs } = options
  const data = new Dataset(keys)
  const sites = await startBoth(options)
  const { links, east, west, close } = sites
  const agent = new Agent({ keepAlive: true })
  const loads = Object.entries(bucketsByKind).flatMap(([kind, bucket]) =>
    Object.entries({ east, west }).map(([site, nodes]) => ({
      site,
      kind,
      write: (call: number) => writeOnce(agent, nodes[call % nodes.length]!, bucket, data),
    })),
  )
  const warmUp = async (): Promise<WarmUp> => {
    await using client = connect({ endpoints: [east[0]!.origin], timeoutMs: 30_000 })
    await client.putBucket(bucketsByKind.merging, { conflict: 'merge' })
    for (const { origin } of [...east, ...west]) await waitUntilOk(`${origin}/v1/buckets/${bucketsByKind.merging}`)
    const others = [httpIncrements(data, undefined, bucketsByKind.merging), httpPuts(data, undefined, 'strong')]
    const writes = httpPuts(data).flatMap((put, index) => [put, ...others.map((each) => each[index]!)])
    const result = await warmUpAndSettle(sites, writes, { ...options, perSecond: loads.length * perSecond })
    // A load that cannot succeed at all must fail the case, and not look like an outage.
    for (const { site, kind, write } of loads)
      await waitUntil(`${kind} writes succeed in the ${site}`, () => write(0).then(() => true))
    return result
  }
  const run = async (): Promise<Measurement> => {
    const [steps, stepMs, startMs] = [3 * stepsPerPhase, partitionMs / stepsPerPhase, performance.now()]
    const callsPerStep = Math.ceil((perSecond * stepMs) / 1000)
    setTimeout(() => links.cutOff('east'), partitionMs)
    setTimeout(() => links.heal(), 2 * partitionMs)
    const series = await Promise.all(
      loads.map(async ({ site, kind, write }, index) => {
        // The loads take turns, because writes that all start at once would queue for the shared cores.
        const offsetMs = (index * stepMs) / callsPerStep / loads.length
        const schedule = { startMs: startMs + offsetMs, steps, stepMs, callsPerStep }
        return { site, kind, steps: await recordSteps(schedule, write) }
      }),
    )
    const totalsOf = (isStrong: boolean) => {
      const own = series.filter(({ kind }) => (kind === 'strong') === isStrong).flatMap((each) => each.steps)
      return { writes: own.length * callsPerStep, failures: own.reduce((sum, { failures }) => sum + failures, 0) }
    }
    const [eventual, strong] = [totalsOf(false), totalsOf(true)]
    return {
      value: eventual.failures,
      metrics: { writes: eventual.writes, 'strong writes': strong.writes, 'failed strong writes': strong.failures },
      timeline: { stepMs, callsPerStep, fault: { from: stepsPerPhase, to: 2 * stepsPerPhase }, series },
    }
  }
  return {
    warmUp,
    run,
    close() {
      agent.destroy()
      return close()
    },
  }
}

/** Counts the failed requests on the last of three nodes, from 2 s after the others were killed. */
export async function lastNode(options: SitesOptions): Promise<System> {
  const { directory, nodesPerSite, keys, perSecond, phaseMs } = options
  const data = new Dataset(keys)
  const sites = await startSites(directory, 3, nodesPerSite, data)
  const { east, close } = sites
  const run = async (): Promise<Measurement> => {
    // The first node received all writes of the data, so no get finds its key missing.
    await Promise.all(east.slice(1).map((node) => node.kill()))
    await delay(2000)
    const result = await sendLoad(loadAt(east.slice(0, 1), httpGetsAndPuts(data)), 3 * phaseMs, perSecond)
    return { value: result.failures, metrics: { requests: result.responses, 'p99 ms': p99MsOf(result) } }
  }
  return { warmUp: () => warmUpAndSettle(sites, httpGetsAndPuts(data), options), run, close }
}

/** Counts the round trips between the sites that a strong increment waits for. */
export async function strongIncrements(options: SitesOptions): Promise<System> {
  const { east, west, warmUpAt, close } = await startBoth(options)
  let calls = 0
  // Odd keys are new, and even keys repeat.
  const increments: RequestSource = () =>
    httpRequest('POST', `/v1/kv/strong/${++calls % 2 === 1 ? calls : calls % 100}?increment=1`)
  // The first request of a partition starts its term, which is not the usual cost.
  const warmUp = () => warmUpAt(loadAt(east, increments), options.warmUp)
  const measure = async (nodes: readonly SunwiseNode[]): Promise<number> =>
    p99MsOf(await sendChecked(loadAt(nodes, increments), options.phaseMs, options.perSecond))
  const run = async (): Promise<Measurement> => {
    const [homeMs, awayMs] = [await measure(east), await measure(west)]
    return {
      value: Math.floor(homeMs / roundTripMs),
      metrics: {
        'round trips from the other site': Math.floor(awayMs / roundTripMs),
        'p99 ms at home': homeMs,
        'p99 ms from the other site': awayMs,
      },
    }
  }
  return { warmUp, run, close }
}
