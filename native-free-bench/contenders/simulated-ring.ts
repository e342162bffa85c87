/**
 * The ring of the simulator at the same work as processes: puts at each node in turn, without faults. It knows nothing of processors; what it tells
 * is how much there is to do, in messages between nodes, and its own speed.
 */

import { ClusterSim } from '../../test/sim/cluster/cluster-sim.ts'
import { SimClient } from '../../test/sim/cluster/sim-client.ts'
import type { Measurement } from '../case.ts'
import type { Hosted } from '../isolate.ts'
import { KeySet, keyText } from '../key-set.ts'

type Options = { readonly nodes: number; readonly keys: number; readonly roundMs: number }

const neverMs = 1e9

export function open({ nodes, keys, roundMs }: Options): Hosted {
  const sim = new ClusterSim({ seed: 'scale-out', nodes, operations: 0, faults: [], exchangePauseMs: neverMs })
  const client = new SimClient(sim).start()
  const set = new KeySet(keys)
  let next = 0
  const run = (): Measurement => {
    const sentBefore = sim.network.sent
    const beganMs = performance.now()
    let operations = 0
    while (operations === 0 || performance.now() - beganMs < roundMs) {
      const index = set.probeIndices[next % set.probeCount]!
      client.put(sim.nodes[next++ % nodes]!, keyText(index), set.value(index).toString('latin1'))
      operations++
    }
    const elapsedMs = performance.now() - beganMs
    const messages = (sim.network.sent - sentBefore) / operations
    return { value: (operations * 1000) / elapsedMs, operations, counts: { 'peer messages/op': messages } }
  }
  return { run, close: () => sim.dispose() }
}
