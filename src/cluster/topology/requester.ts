/**
 * The user who requests a change of buckets, users or members.
 *
 * A serving thread checks a request against its copy of the users, which may be outdated: its node
 * may be isolated. So the change carries its requester, and is checked again against the users of
 * the very state that it is applied to. No change can then follow the revocation of its credentials
 * in the topology log, however long it has waited.
 *
 * Changes from an embedding application have no requester.
 */

import { roles } from '../../model/names.ts'
import type { Requester } from '../../model/requests.ts'
import { refusal, type Topology, type TopologyRefusal } from './topology.ts'

/** The requester in a store without users. No user can have this name. */
export const anonymous: Requester = { name: '', role: 'admin', buckets: undefined }

/** The requester of a command with `--data-dir`. It needs no credentials. No user can have this name. */
export const directoryOwner: Requester = { name: '(data directory)', role: 'admin', buckets: undefined }

/** Returns whether a requester has proved credentials, which may have been revoked since. */
export function hasCredentials(requester: Requester | undefined): boolean {
  return requester !== undefined && requester.name !== anonymous.name && requester.name !== directoryOwner.name
}

/** Refuses a requester whose credentials are no longer valid, or who has lost any right. */
export function checkRequester(
  { users, tokens }: Pick<Topology, 'users' | 'tokens'>,
  requester: Requester | undefined,
): TopologyRefusal | undefined {
  if (requester === undefined || requester.name === directoryOwner.name) return undefined
  const { name, role, buckets, tokenId, passwordHash } = requester
  if (name === anonymous.name) {
    if (users.length === 0) return undefined
    return refusal('CREDENTIALS_INVALID', 'Cannot make the change: the store has users now. Send credentials')
  }
  const user = users.find((each) => each.name === name)
  const isProved =
    tokenId === undefined
      ? user?.passwordHash === passwordHash
      : tokens.some((token) => token.id === tokenId && token.user === name)
  if (user === undefined || !isProved)
    return refusal('CREDENTIALS_INVALID', 'Cannot make the change: its credentials were revoked. Use valid ones')
  const allowed = user.buckets
  const keepsBuckets = allowed === undefined || buckets?.every((bucket) => allowed.includes(bucket)) === true
  if (keepsBuckets && roles.indexOf(user.role) >= roles.indexOf(role)) return undefined
  return refusal('RIGHTS_LOST', `Cannot make the change: the user "${name}" has lost rights meanwhile. Try again`)
}
