/**
 * Handshake of two nodes before they exchange messages, as payloads of frames of version 0
 * (frame.ts). The dialing node sends hello, and the other one responds with welcome or refused.
 * Hello and welcome are declared (base/codec.ts). A hello of another format is refused like one
 * without a common version. Every release must be able to read that refusal, so it never changes:
 *
 *   refused   0 u8 reason   1 u8 oldest version   2 u8 newest version
 *
 * Each node offers the cluster versions from its active one to the newest of its build
 * (cluster/cluster-version.ts). So once the version is raised, no node of an older build is
 * admitted.
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { hexId, type Infer, maybe, oneOf, textWhere, versionNumber as version } from '../../base/shape.ts'
import { firstVersionWith, type VersionRange, versionsText } from '../../cluster/cluster-version.ts'
import { ClusterLimits } from '../../config.ts'
import { parsePeerAddress } from './peer-address.ts'

const versionsShape = v.pipe(
  v.object({ oldest: version, newest: version }),
  v.check(({ oldest, newest }) => oldest <= newest),
)
const identity = {
  /** Undefined if the node has not joined a cluster yet. */
  clusterId: maybe(hexId),
  nodeId: hexId,
}
const helloShape = v.object({
  ...identity,
  versions: versionsShape,
  priority: oneOf(['bulk', 'probe']),
  /** Address where other nodes reach the sender. */
  address: textWhere((text) => parsePeerAddress(text) !== undefined, 'it must be a host and a port'),
})

export type Hello = Infer<typeof helloShape>

/** The first byte of hello and welcome. */
export const handshakeFormat = 1
export const helloCodec = new Codec(handshakeFormat, helloShape)
/** `version` is the newest cluster version that both nodes support. */
export const welcomeCodec = new Codec(handshakeFormat, v.object({ ...identity, version }))

/**
 * Reasons to refuse a node. The index is the number on the wire. `clusterVersion` is like
 * `version`, but comes from a node that is in a cluster, and so proves that the dialer cannot take
 * part in it.
 */
export const refusals = [
  '',
  'version',
  'cluster',
  'sameNode',
  'certificate',
  'full',
  'closing',
  'clusterVersion',
] as const
export type HandshakeRefusal = Exclude<(typeof refusals)[number], ''>

export type Refused = { readonly reason: HandshakeRefusal; readonly versions: VersionRange }

/** Maximum payload length during the handshake. */
export const handshakeBytesMax = 256 + ClusterLimits.memberAddressBytesMax

export function encodeRefused({ reason, versions }: Refused): Uint8Array {
  return Uint8Array.of(refusals.indexOf(reason), versions.oldest, versions.newest)
}

export function decodeRefused(bytes: Uint8Array): Refused | undefined {
  if (bytes.length !== 3) return undefined
  const reason = refusals[bytes[0]!]
  const versions = { oldest: bytes[1]!, newest: bytes[2]! }
  return reason === undefined || reason === '' || !v.is(versionsShape, versions) ? undefined : { reason, versions }
}

/** Describes the versions of two nodes that have none in common. */
export function versionMismatch(own: VersionRange, other: VersionRange): string {
  return `it can use ${versionsText(other)}, this node ${versionsText(own)}`
}

/** Returns the newest version that both support, if any. */
export function commonVersion(a: VersionRange, b: VersionRange): number | undefined {
  const version = Math.min(a.newest, b.newest)
  return version < Math.max(a.oldest, b.oldest) ? undefined : version
}

/**
 * Returns why two nodes must not talk: they belong to different clusters, or have the same id.
 * Nodes with the same id run on copies of one directory.
 */
export function identityMismatch(
  self: { readonly clusterId: string | undefined; readonly nodeId: string },
  other: { readonly clusterId: string | undefined; readonly nodeId: string },
): HandshakeRefusal | undefined {
  if (self.nodeId === other.nodeId) return 'sameNode'
  const areOfOne = self.clusterId === undefined || other.clusterId === undefined || self.clusterId === other.clusterId
  return areOfOne ? undefined : 'cluster'
}

/**
 * Returns whether the sender expects a member of its cluster at the address that it has dialed.
 * It probes only such addresses, but opens bulk connections also to a mistyped `--join`. A build
 * that does not probe every absent member may have only bulk connections, so these count as well.
 */
export function expectsMember({ priority, versions }: Hello): boolean {
  return priority === 'probe' || versions.newest < firstVersionWith.emptyFounding
}

/** Returns whether a hello is of another format than this node's. No format has the number 0. */
export const hasOtherFormat = (hello: Uint8Array): boolean => (hello[0] ?? 0) !== 0 && hello[0] !== handshakeFormat
