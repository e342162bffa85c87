/** Keeps the keys of a run in tables, and reads them there while its clients and faults continue. */
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { encodeTimes } from '../../../src/engine/storage/log/log-control.ts'
import type { ShardStore } from '../../../src/engine/storage/store.ts'
import type { TableFinder } from '../../../src/engine/storage/tables/reads/table-finder.ts'
import type { ClusterSim } from './cluster-sim.ts'
import type { SimNode } from './sim-node.ts'

/** With a price, blocks load asynchronously. With the last one, a read does not wait for its own disk. */
const pricesMsPerByte = [0, 0, 0.0005, 0.0005, 0.0005, 0.005, 0.005, 0.2]
const roundMs = 1200
const flushMs = 600
/** Runs with long faults would otherwise spend their time here. */
const roundsMax = 6
/** A shard with the usual memory of a simulated node then flushes all segments but the last. */
const segmentsToFlush = 3

/** Makes a store flush its records soon. It fills the log with control records, which cost less than other keys. */
export function forceFlush(store: ShardStore): void {
  const { log, recycler, tables, times } = store
  if (log.failure !== undefined || store.wantsFlush) return
  const padding = encodeTimes(times.current)
  while (log.segmentsUsed < segmentsToFlush && store.logControl(() => padding)) log.prepare()
  // Otherwise the store would copy its few records within memory.
  const through = log.full.at(-1)?.sequence ?? 0
  const get = () =>
    tables.flushedThrough >= through && Reflect.get(Object.getPrototypeOf(recycler), 'willHelp', recycler)
  Object.defineProperty(recycler, 'willHelp', { get, configurable: true })
}

/** Lets every key that no table has pass the filter of a table without dots, which is the worst false positive. */
export function addFalsePositives(finder: TableFinder): void {
  const { includeDots } = finder
  finder.includeDots = (bounds, ...key) => includeDots.call(finder, bounds, ...key) || !finder.mayHold(...key)
}

/** Flushes most nodes in each round, draws the prices of their disks, and calls `readAll` at some. */
export function keepKeysCold(sim: ClusterSim, readAll: (at: SimNode) => void): void {
  const random = new SeededRandom(`${sim.options.seed} cold keys`)
  // A slow disk beside another fault may fail requests.
  const prices = sim.nodes.some((node) => sim.mustServe(node)) ? pricesMsPerByte.slice(0, -1) : pricesMsPerByte
  const after = (delayMs: number, action: () => void): void =>
    sim.events.after(delayMs, () => {
      if (!sim.isHealed) action()
    })
  const read = (): void => {
    const at = sim.anyServing()
    if (at !== undefined) readAll(at)
  }
  for (let round = 0; round < roundsMax; round++) {
    after((round + random.fraction() / 2) * roundMs, () => {
      for (const node of sim.nodes) {
        node.reads.msPerByte = random.pick(prices)
        if (random.chance(9, 10)) node.flush()
      }
      for (const share of [0.8, 1, 1.2]) after(share * flushMs, read)
    })
  }
}

/** Flushes the last writes, and calls `readAll` at every node. Call it while the faults still last. */
export function readColdKeys(sim: ClusterSim, readAll: (at: SimNode) => void): void {
  sim.pass(flushMs)
  for (const node of sim.nodes) node.flush()
  sim.pass(roundMs)
  for (const node of [...sim.nodes, ...sim.nodes]) {
    if (node.isUp && node.node.topology !== undefined) readAll(node)
    sim.pass(10)
  }
}
