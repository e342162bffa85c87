/** Watchers: how soon an event arrives, and what an idle watcher costs. */
import { connect as connectSocket, type Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../harness/build.ts'
import { type Case, type Settings, type System, scaled } from '../harness/case.ts'
import { cpuMicrosOf } from '../harness/machine.ts'
import { median } from '../harness/statistics.ts'
import { readUsage } from '../systems/node-usage.ts'
import { Processes } from '../systems/processes.ts'
import { Cluster, SunwiseNode } from '../systems/sunwise-servers.ts'

const idleWatchers = 10_000

async function eventDelay({ directory, roundMs }: Settings): Promise<System> {
  const { nodes, processes } = await Cluster.found(directory)
  const writer = connect({ endpoints: [nodes[0]!.origin] })
  const reader = connect({ endpoints: [nodes[1]!.origin] })
  const events = reader.watch({ key: 'watched' })
  await events.next()
  let count = 0
  /** The pause lets the last replica finish, so that each sample starts on an idle cluster. */
  const timeOf = async (work: () => Promise<unknown>): Promise<number> => {
    await delay(3)
    const beganMs = performance.now()
    await work()
    return performance.now() - beganMs
  }
  const run = async () => {
    const [plainMs, eventMs]: [number[], number[]] = [[], []]
    for (const endMs = performance.now() + 10 * roundMs; performance.now() < endMs; ) {
      const value = `${++count}`.padStart(100)
      plainMs.push(await timeOf(() => writer.put('plain', value).then(() => reader.get('plain'))))
      let put: Promise<unknown> | undefined
      const untilEvent = async (): Promise<void> => {
        put = writer.put('watched', value)
        while ((await events.next()).value!.entry?.text() !== value);
      }
      eventMs.push(await timeOf(untilEvent))
      await put
    }
    const metrics = { 'ms to the event': median(eventMs), 'ms for a put and a get': median(plainMs) }
    return { value: median(eventMs) / median(plainMs), metrics }
  }
  return { run, close: async () => void (await Promise.all([writer.close(), reader.close(), processes.close()])) }
}

/** Resolves when the watcher has its `ready`. */
function watchOverHttp(port: number, key: string): Promise<Socket> {
  return new Promise((resolve, reject) => {
    const socket = connectSocket(port, '127.0.0.1').setEncoding('latin1').on('error', reject)
    socket.on('data', (text: string) => text.includes('event: ready') && resolve(socket))
    socket.on('close', () => reject(new Error('The server has closed a watch')))
    socket.write(`GET /v1/watch/default?key=${key} HTTP/1.1\r\nHost: localhost\r\n\r\n`)
  })
}

function idleMemory(settings: Settings): Promise<System> {
  return Processes.start(async (processes) => {
    // One thread takes only 10,000 connections in all.
    const node = await SunwiseNode.start(processes, settings.directory, ['--shards=2'])
    await node.ready()
    const sockets: Socket[] = []
    const count = scaled(idleWatchers, settings)
    const watchUpTo = async (total: number): Promise<void> => {
      const next = () => Array.from({ length: 50 }, (_, at) => watchOverHttp(node.port, `user:${sockets.length + at}`))
      while (sockets.length < total) sockets.push(...(await Promise.all(next())))
    }
    /** V8 returns the memory of a burst after some seconds. */
    const usageAtRest = () => delay(40 * settings.roundMs).then(() => readUsage(node))
    const run = async () => {
      const unused = await readUsage(node)
      // A server grows under its first load of any kind: it compiles code, and enlarges its young heaps.
      // These watchers stay, so that the measured ones cannot reuse their memory.
      await watchUpTo(0.4 * count)
      const before = await usageAtRest()
      await watchUpTo(sockets.length + count)
      const [microsBefore, startMs] = [cpuMicrosOf(node.pid), performance.now()]
      const after = await usageAtRest()
      const cpuPercent = (cpuMicrosOf(node.pid) - microsBefore) / 10 / (performance.now() - startMs)
      if (sockets.some(({ destroyed }) => destroyed)) throw new Error('The server has closed a watch')
      const megabytesOf = ({ residentBytes }: typeof after): number => (residentBytes - before.residentBytes) / 1e6
      // In a smoke run, the server may have freed more than the watchers take.
      const value = settings.isSmoke ? after.residentBytes / 1e6 : megabytesOf(after)
      return {
        value,
        metrics: { 'MB for the first 4,000, with the warm-up': -megabytesOf(unused), '% of a core': cpuPercent },
      }
    }
    const close = (): Promise<void> => {
      for (const socket of sockets) socket.destroy()
      return processes.close()
    }
    return { run, close }
  })
}

export const watchCases: readonly Case[] = [
  {
    name: 'watch-delay',
    title: 'Three nodes: time from the start of a put to its event',
    setup: 'Synced puts of 100 bytes through one node, and a watcher or a get at another. Medians, one call at a time.',
    unit: 'x a put and a get',
    estimatedSeconds: 40,
    limit: 2,
    sunwise: eventDelay,
    baselines: [],
  },
  {
    name: 'watch-idle',
    title: 'One server: memory of 10,000 idle watchers',
    setup:
      'Each has its own key and its own HTTP connection. Growth of the resident memory, 20 s after they connected. ' +
      'The server already has 4,000 watchers, which have warmed it up.',
    unit: 'MB',
    estimatedSeconds: 55,
    startsEmpty: true,
    runsOnce: true,
    limit: 50,
    sunwise: idleMemory,
    baselines: [],
  },
]
