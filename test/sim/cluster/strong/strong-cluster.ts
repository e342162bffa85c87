/** A simulated cluster with a strong bucket, for tests that go step by step. */

import assert from 'node:assert/strict'
import { keyText } from '../../../../src/base/bytes.ts'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import type { TransactOperation } from '../../../../src/model/requests.ts'
import { textOf, toBytes } from '../../../support/bytes.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { diskFull, refuseEntries, SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

export const key = 'key'

/** Starts a cluster without exchanges, in which the first replica of `key` leads. */
export function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}) {
  const common = { seed, nodes: 3, operations: 0, faults: [], keys: [key], exchangePauseMs: 1e9 }
  const sim = new ClusterSim({ ...common, consistency: 'strong', ...options })
  const client = new SimClient(sim).start()
  const [leader, second, third] = sim.replicasOf(key) as [SimNode, SimNode, SimNode]
  client.put(leader, key, 'first')
  sim.pass(1000)
  return { sim, client, leader, second, third }
}

export function isolate({ network, nodes }: ClusterSim, { name }: SimNode): void {
  for (const other of nodes) {
    network.cut(name, other.name)
    network.cut(other.name, name)
  }
}

/** Begins a transaction. It ends with an error, or with the values that it read. */
export function transact({ sim }: SimClient, at: SimNode, ...operations: TransactOperation[]) {
  const attempt: { error?: SunwiseError | undefined; read?: string[] | undefined } = {}
  at.act(({ router }) =>
    router.transact(sim.bucket, operations, { timeoutMs: 2000 }, (error, response) => {
      attempt.error = error
      attempt.read = response?.results.flatMap((result) =>
        result.op === 'get' ? result.response.values.map(({ value }) => textOf(value)).join() : [],
      )
    }),
  )
  return attempt
}

/** Makes nodes refuse the records of a key, also from repair. Returns a function that ends this. */
export function refuseRecords(name: string, ...nodes: SimNode[]): () => void {
  const ends = nodes.map((node) =>
    refuseEntries(node, (entry) =>
      entry.kind === FrameKind.replicate && keyText(entry.key) === name ? diskFull : undefined,
    ),
  )
  return () => {
    for (const end of ends) end()
  }
}

/** Copies the record of a key to other nodes, as repair does. */
export function spread({ sim }: SimClient, name: string, from: SimNode, ...nodes: SimNode[]): void {
  const request = {
    bucketId: sim.bucket.id,
    key: toBytes(name),
    set: sim.held(from, name),
    durability: 'sync',
  } as const
  for (const node of nodes)
    node.act(({ replicas }) => replicas.own.merge(request, { purpose: 'repair', timeoutMs: 1000 }, assert.ifError))
  sim.pass(50)
}

/** Returns a cluster in which only the leader has the value 'stranded' of `{key}a`. */
export function withStranded(seed: string, before: string | undefined, options: Partial<ClusterSimOptions> = {}) {
  const a = `{${key}}a`
  const cluster = simCluster(seed, options)
  const { sim, client, leader, second, third } = cluster
  if (before !== undefined) client.put(leader, a, before)
  sim.pass(100)
  const identity = { id: 7, sequence: 1, openFrom: 1, issuedAtMs: Math.floor(leader.clock.epochMs()), isRepeat: false }
  const accept = refuseRecords(a, second, third)
  const { error } = client.attempt(leader, a, 'stranded', { identity })
  assert.deepEqual([error?.outcome, client.held(leader, a)], ['unknown', 'stranded'])
  return { ...cluster, accept, identity }
}
