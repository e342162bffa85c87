/**
 * Stops a cluster of one node that was founded by mistake. Say db1 founded its cluster without
 * --join, loses its disk, and restarts with the same command. It cannot tell that from a first
 * start, so it founds an empty cluster, which lacks every key. But db2 still probes its address
 * (absent-members.ts). db1 then stores that fact and stops, and refuses every later start.
 *
 * db2 may instead be left over from a cluster that was given up. Only an operator knows that, and
 * says so with `sunwise cluster keep`.
 */

import { SunwiseError } from '../../base/errors.ts'
import { shellWord } from '../../base/suggestion.ts'

/** A member of another cluster, with its own address. */
export type ForeignMember = { readonly clusterId: string; readonly address: string }

/** Stored by a node that founds a cluster alone and without data. */
export type EmptyFounding = {
  /** The member that has expected a node of its own cluster at this node's address. */
  readonly expectedBy?: ForeignMember
}

/** Returns the error with which the node stops. `name` is that of the node, if it has one. */
export function mistakenFounding(
  { clusterId, address }: ForeignMember,
  directory: string,
  name: string | undefined,
): SunwiseError {
  const problem =
    `Cannot serve: this node founded a new cluster on an empty directory, but the node at ${address} ` +
    `expects a member of cluster ${clusterId} at this address`
  const replaces = name ?? 'ID, with the id of the lost member from "sunwise cluster members"'
  const rejoin =
    `If this node has lost its disk, move "${directory}" aside (keep it: it has any writes that the new cluster accepted), ` +
    `and start with --join ${address} and --replaces ${replaces}`
  const keep = `To keep the new cluster instead, run this before the next start: sunwise cluster keep --data-dir ${shellWord(directory)}`
  return new SunwiseError('DIRECTORY_UNUSABLE', `${problem}. ${rejoin}. ${keep}`)
}
