/** Steps that the stories of changing clusters and of their gossip share. */
import assert from 'node:assert/strict'
import type { TopologyChange } from '../../../../src/cluster/topology/proposals.ts'
import { changeMembers, type MemberChange } from '../../../../src/cluster/topology/transitions.ts'
import type { WriteRequestOptions } from '../../../../src/model/requests.ts'
import { putBucket } from '../../../cluster/topology/bucket-changes.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Disables exchanges between replicas for the duration of a test. */
export const neverMs = 1e9
export const movesMs = 600_000

export function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], ...options })
  return new SimClient(sim).start()
}

export function keysOf(name: string, count: number, tags = 8): string[] {
  return Array.from({ length: count }, (_, index) => `{${name}${index % tags}}key${index}`)
}

export function changeOf(changes: readonly MemberChange[]): TopologyChange {
  return (topology) => changeMembers(topology, changes)
}

/** Creates a bucket: a change that moves no data. */
export function bucketChange(name: string): TopologyChange {
  return (topology) => putBucket(topology, name, {})
}

/** Starts a write. `outcome` becomes `acked` or the outcome of the error. */
export function begin(
  client: SimClient,
  at: SimNode,
  key: string,
  value: string,
  options: WriteRequestOptions = {},
): Begun {
  const begun: Begun = { key, value, outcome: undefined, code: undefined }
  at.act(({ router }) =>
    router.mutate(
      client.sim.bucket,
      { op: 'put', key: Buffer.from(key), value: Buffer.from(value), options: { timeoutMs: 1000, ...options } },
      (error) => {
        begun.outcome = error === undefined ? 'acked' : error.outcome
        begun.code = error?.code
      },
    ),
  )
  return begun
}

export type Begun = {
  readonly key: string
  readonly value: string
  outcome: string | undefined
  code: string | undefined
}

/** Reads a key. Returns the values or the error code. */
export function observe(client: SimClient, at: SimNode, key: string, r: number | 'one' | 'quorum' = 'quorum'): string {
  let said: string | undefined
  at.act(({ router }) =>
    router.get(client.sim.bucket, Buffer.from(key), { r, timeoutMs: 1000 }, (error, response) => {
      said =
        error?.code ??
        response!.values
          .map(({ value }) => Buffer.from(value).toString())
          .sort()
          .join(' ')
    }),
  )
  assert.ok(client.sim.passUntil(() => said !== undefined, 10_000))
  return said!
}
