/** The load and the steps of an upgrade, one node at a time. */
import assert from 'node:assert/strict'
import type { Client } from '../../../src/client/connect.ts'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { DefaultType } from '../../../src/model/versions/content-types.ts'
import { Load } from '../../support/load.ts'
import { until } from '../../support/wait.ts'
import type { TorturedCluster, TorturedNode } from '../../torture/tortured-cluster.ts'
import type { ServerProcess } from '../server-process.ts'

export const urlOf = ({ httpPort }: TorturedNode): string => `http://127.0.0.1:${httpPort}`

export const statusAt = async (server: ServerProcess): Promise<ClusterStatus> =>
  JSON.parse((await server.request('GET', '/v1/status')).body.toString())

/** Writes and reads in buckets of all three kinds, through each client. Any failure ends the test. */
export class UpgradeLoad implements AsyncDisposable {
  readonly #clients: readonly Client[]
  readonly #load: Load
  readonly #keys: string[] = []
  readonly #failures: unknown[] = []
  /** Number of finished steps of each client. */
  readonly #steps: number[]

  constructor(clients: readonly Client[]) {
    this.#clients = clients
    this.#steps = clients.map(() => 0)
    this.#load = new Load(clients.length, (lane, count) =>
      this.#step(lane, `key ${lane} ${count}`).catch((error: unknown) => {
        this.#failures.push(error)
        return 'done'
      }),
    )
  }

  async #step(lane: number, key: string): Promise<void> {
    const client = this.#clients[lane]!
    await Promise.all([
      client.put(key, key),
      client.bucket('merging').increment('total', 1),
      client.bucket('strong').increment('total', 1),
    ])
    assert.equal((await client.get(key))?.text(), key)
    this.#keys.push(key)
    this.#steps[lane]!++
  }

  /** Resolves when each client has finished some more steps. */
  async advance(): Promise<void> {
    const goals = this.#steps.map((steps) => steps + 10)
    await until('the load advances', () => {
      assert.deepEqual(this.#failures, [])
      return goals.every((goal, lane) => this.#steps[lane]! >= goal)
    })
  }

  /** Stops the load, and checks that every site has each write exactly once. */
  async finish(recover: () => Promise<void>): Promise<void> {
    await this.#load.stop()
    assert.deepEqual(this.#failures, [])
    await recover()
    for (const client of this.#clients) {
      for (const bucket of ['merging', 'strong'])
        assert.equal((await client.bucket(bucket).get('total'))?.json(), this.#keys.length, bucket)
      // One replica's value is returned as it is, so each site shows what some node has stored.
      for (const key of this.#keys) {
        const entry = await client.get(key, { r: 'one' })
        assert.deepEqual([entry?.text(), entry?.contentType], [key, DefaultType.text])
      }
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#load[Symbol.asyncDispose]()
  }
}

/** Restarts a node with another program. The load must advance while the node is down. */
export async function restartWith(
  cluster: TorturedCluster,
  load: UpgradeLoad,
  node: TorturedNode,
  program: string,
  whileDown?: () => Promise<void>,
): Promise<void> {
  await load.advance()
  await cluster.stop(node)
  await Promise.all([load.advance(), whileDown?.()])
  node.program = program
  await cluster.start(node)
  assert.deepEqual(cluster.wrong, [])
  await cluster.untilWhole()
}
