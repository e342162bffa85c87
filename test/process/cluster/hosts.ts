/**
 * Runs three hosts in their own network. hosts.test.ts starts this script if namespaces are
 * allowed. Each host has an address, a cable to a switch, and one node. Traffic between nodes is
 * encrypted, so all of it uses TCP. Unlike on loopback, a disconnected cable refuses or resets no
 * connection.
 *
 * Prints the findings as one line of JSON.
 */
import { join } from 'node:path'
import { connect } from '../../../src/client/connect.ts'
import { Authority, writeCertificates } from '../../node/transport/certificates.ts'
import { textOf } from '../../support/bytes.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, runProcess, TestProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { ip, makeNetwork } from '../host-network.ts'

export type NodeFindings = {
  readonly members: readonly string[]
  /** Number of acknowledged writes that were missing at the end, as read through each host. */
  readonly missing: readonly number[]
  /** Number of all writes, and of those that failed. */
  readonly writes: number
  readonly failed: number
  /** Error code of a quorum write on the disconnected host. */
  readonly alone: string
}

const hosts = [1, 2, 3]
const addressOf = (host: number): string => `10.77.0.1${host}`
const nodeOn = (host: number): string[] => ['ip', 'netns', 'exec', `h${host}`, process.execPath]
const certifier = new Authority('hosts')

/** All nodes have the same settings, except for the HTTP address, which the test uses from outside. */
function startNode(root: string, host: number): TestProcess {
  const listed = hosts.map((other) => `${addressOf(other)}:7071`)
  const words = ['start', '--data-dir', join(root, `h${host}`), '--join', listed.join(',')]
  words.push('--http', `${addressOf(host)}:7070`, '--insecure', '--shards', '1', '--memory', '96mb')
  words.push('--durability', 'os')
  const { certificate, key, authority } = writeCertificates(join(root, `certificates ${host}`), certifier.issue(), [
    certifier,
  ])
  words.push('--peer-cert', certificate, '--peer-key', key, '--peer-ca', authority)
  return new TestProcess([...nodeOn(host), program, ...words], { stdio: ['ignore', 'ignore', 'inherit'] })
}

type Cluster = { readonly isAtRest: boolean; readonly members: readonly { address: string; isAlive: boolean }[] }

async function clusterAt(host: number): Promise<Cluster> {
  const response = await fetch(`http://${addressOf(host)}:7070/v1/cluster`, { signal: AbortSignal.timeout(2000) })
  return (await response.json()) as Cluster
}

const areAllUp = async (host: number): Promise<boolean> => {
  const cluster = await clusterAt(host).catch(() => undefined)
  const members = cluster?.members ?? []
  return cluster?.isAtRest === true && members.length === hosts.length && members.every(({ isAlive }) => isAlive)
}

async function run(): Promise<NodeFindings> {
  const endpoints = hosts.map((host) => `http://${addressOf(host)}:7070`)
  const found = (): Promise<Response> => fetch(`${endpoints[0]}/v1/cluster/init`, { method: 'POST' })
  await until('the cluster is founded', async () => (await found().catch(() => undefined))?.status === 200)
  for (const host of hosts) await until(`host ${host} is one of three`, () => areAllUp(host))
  await using client = connect({ endpoints, timeoutMs: 10_000 })
  const acknowledged = new Map<string, string>()
  let [writes, failed] = [0, 0]
  const write = async (count: number): Promise<void> => {
    for (let index = 0; index < count; index++) {
      const key = `key ${writes++}`
      try {
        await client.put(key, key)
        acknowledged.set(key, key)
      } catch {
        failed++
      }
    }
  }
  await write(100)
  ip('link', 'set', 'cable3', 'down')
  await write(200)
  await until('the others miss it', async () => (await clusterAt(1)).members.some(({ isAlive }) => !isAlive))
  await write(100)
  const alone = await aloneAt(3)
  ip('link', 'set', 'cable3', 'up')
  for (const host of hosts) await until(`host ${host} reaches all`, () => areAllUp(host))
  const missing: number[] = []
  for (const endpoint of endpoints) {
    await using one = connect({ endpoints: [endpoint], timeoutMs: 20_000 })
    let count = 0
    for (const [key, value] of acknowledged) if (textOf((await one.get(key))?.value) !== value) count++
    missing.push(count)
  }
  const { members } = await clusterAt(2)
  return { members: members.map(({ address }) => address).sort(), missing, writes, failed, alone }
}

/** Writes on the host itself, because no other host can reach it. Returns the error code. */
async function aloneAt(host: number): Promise<string> {
  const request = `fetch('http://${addressOf(host)}:7070/v1/kv/default/alone?w=quorum&timeout=3s', { method: 'PUT', body: 'x' }).then((r) => r.json()).then((d) => console.log(d.code))`
  return (await runProcess([...nodeOn(host), '-e', request])).stdout.trim()
}

if (import.meta.main) {
  const root = temporaryDirectory()
  makeNetwork('10.77.0')
  await using nodes = new AsyncDisposableStack()
  for (const host of hosts) nodes.use(startNode(root, host))
  console.log(JSON.stringify(await run()))
}
