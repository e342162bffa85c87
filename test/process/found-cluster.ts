/**
 * Founds a cluster of processes with `cluster init`. No partitions move, so this takes far less
 * time than joins do. Use it unless a test is about joining.
 */
import { unusedPort } from '../support/unused-port.ts'
import { until } from '../support/wait.ts'
import { requestAt, ServerProcess, type StartOptions } from './server-process.ts'

export type Founder = StartOptions & { readonly directory: string }

/** Sends `cluster init` to a node. Returns false while it or another founder does not respond. */
export async function isFounded(httpPort: number): Promise<boolean> {
  return (await requestAt(httpPort, false, 'POST', '/v1/cluster/init').catch(() => undefined))?.status === 200
}

/** Returns the nodes when all of them serve requests. `held` ends them. */
export async function foundCluster<const Founders extends readonly Founder[]>(
  held: AsyncDisposableStack,
  founders: Founders,
): Promise<{ readonly [Index in keyof Founders]: ServerProcess }> {
  const [httpPort, ...peerPorts] = await Promise.all([unusedPort(), ...founders.map(() => unusedPort())])
  const peers = peerPorts.map((port) => `127.0.0.1:${port}`)
  const servers = founders.map(({ directory, flags = [], ...options }, index) => {
    const addresses = ['--peer', peers[index]!, '--join', peers.join(',')]
    // A node prints its port only when it is a member.
    if (index === 0) addresses.push('--http', `127.0.0.1:${httpPort}`)
    return held.use(new ServerProcess(directory, { ...options, flags: [...flags, ...addresses] }))
  })
  const explain = (): string => servers.map(({ stderr }) => stderr).join('\n')
  await until('the cluster is founded', () => isFounded(httpPort!), { explain })
  for (const server of servers) if (!(await server.isReady())) throw new Error(`A founder ended: ${explain()}`)
  for (const server of servers) await server.untilServing()
  return servers as { readonly [Index in keyof Founders]: ServerProcess }
}
