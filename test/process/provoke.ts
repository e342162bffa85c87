/**
 * Runs a cluster with a cause of slowness, to practise docs/operations/find-the-cause.md. It names
 * the cause only at its end, so `random` makes a blind exercise.
 *
 *   node test/process/provoke.ts CAUSE [SECONDS] [FIRST_PORT]
 */
import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { startTroubledCluster, troubleMsMax, troubles } from './troubled-cluster.ts'

const [wanted, seconds = '120', firstPort] = process.argv.slice(2)
const trouble =
  wanted === 'random'
    ? troubles[randomInt(troubles.length)]
    : [...troubles, 'none' as const].find((each) => each === wanted)
const durationMs = 1000 * Number(seconds)
if (trouble === undefined || !(durationMs > 0 && durationMs <= troubleMsMax)) {
  console.error(
    `Usage: provoke.ts ${troubles.join('|')}|none|random [SECONDS, at most ${troubleMsMax / 1000}] [FIRST_PORT]`,
  )
  process.exit(2)
}

const stopped = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => stopped.abort())
await using held = new AsyncDisposableStack()
const [node] = await startTroubledCluster(held, trouble, firstPort === undefined ? undefined : Number(firstPort))
console.log(`The cluster runs for ${seconds} s at ${node!.ready.http}. Its figures need a minute to settle.`)
await sleep(durationMs, undefined, stopped).catch(() => {})
console.log(`The cause was: ${trouble}`)
