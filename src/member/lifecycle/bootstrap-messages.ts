/** Messages of a node that waits for a cluster, for its log, `/readyz` and clients. */
import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'
import type { MemberStatus } from './lifecycle-options.ts'

/** Returns the error for a request at a node that does not know its cluster yet. */
export function notJoined(status: MemberStatus, initCommand: string): SunwiseError {
  const why = status === 'noCluster' ? waitsForCluster(initCommand) : 'not yet a member of its cluster'
  return new SunwiseError('NOT_READY', `This node is ${why}`)
}

/** Says how to found a cluster. `command` is the command to run, `listed` the addresses in --join. */
export function waitsForCluster(command: string, listed: readonly string[] = []): string {
  const nodes = listed.length === 0 ? '' : ` of ${listed.join(', ')}`
  return `waiting for a cluster${nodes}. If there is none yet, found it at one node. On the host of this one: ${command}`
}

/** Says that no other listed node responds. This node can then neither join nor found a cluster. */
export function waitsForResponse(listed: readonly string[]): string {
  return `waiting for a cluster of ${listed.join(', ')}: no other node responds yet. Check that they run and can be reached`
}

/** Says how to add the site of a node. `sites` are those of the cluster. */
export function waitsForSite(site: string, sites: readonly string[]): string {
  const add = `When all its nodes wait, run "sunwise cluster add --site ${site}"`
  return `waiting for approval of the new site "${site}". ${add}. Or restart with an existing --site: ${sites.join(', ')}`
}

/** Says that the cluster does not let a node join. `reason` includes the advice. */
export function waitsToJoin(name: string, reason: string): string {
  return `waiting to join the cluster as ${name}. ${reason}`
}

/** Says that a node accepts nobody, because its address needs users (client-security.ts). */
export const lacksUsers =
  'the cluster has no users, so this node refuses all requests. Add an admin: sunwise user add NAME --role admin --data-dir DIR'

/**
 * Returns the command that founds a cluster at the node that runs on a directory. An endpoint would
 * also need a login, an authority, and a host name that the certificate has.
 */
export function initCommandIn(directory: string): string {
  return `sunwise cluster init --data-dir ${shellWord(directory)}`
}
