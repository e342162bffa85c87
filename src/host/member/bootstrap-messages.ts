/** Messages of a node that waits for a cluster, for its log, `/readyz` and clients. */

/**
 * Says how to found a cluster. `command` is the command to run, `listed` the addresses in --join.
 */
export function waitsForCluster(command: string, listed: readonly string[] = []): string {
  const nodes = listed.length === 0 ? '' : ` of ${listed.join(', ')}`
  return `waiting for a cluster${nodes}. If there is none yet, run this once, at one node: ${command}`
}

/** Says that no other listed node responds. This node can then neither join nor found a cluster. */
export function waitsForResponse(listed: readonly string[]): string {
  return `waiting for a cluster of ${listed.join(', ')}: no other node responds yet. Check that they run and can be reached`
}

/** Says that a node accepts nobody, because its address needs users (client-security.ts). */
export const lacksUsers =
  'the cluster has no users, so this node refuses all requests. Add an admin: sunwise user add NAME --role admin --data-dir DIR'

/** Returns the command that founds a cluster at the node that runs on a directory. */
export function initCommandIn(directory: string): string {
  return `sunwise cluster init --data-dir ${directory}`
}

/**
 * Returns the command that founds a cluster at the server with this listen address. The command
 * works from any host that can reach the address.
 */
export function initCommandOf(
  { host, port }: { readonly host: string; readonly port: number },
  isTls: boolean,
): string {
  const isLocal = ['127.0.0.1', 'localhost', '0.0.0.0', '::'].includes(host)
  if (isLocal && port === 7070 && !isTls) return 'sunwise cluster init'
  const name = isLocal ? '127.0.0.1' : host.includes(':') ? `[${host}]` : host
  return `sunwise cluster init --endpoint ${isTls ? 'https' : 'http'}://${name}:${port}`
}
