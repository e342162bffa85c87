/**
 * Handshake of two nodes before they exchange messages, as payloads of frames of version 0
 * (frame.ts). The dialing node sends hello, and the other one responds with welcome or refused.
 * Hello and welcome are declared (base/codec.ts). A hello of another format is refused like one
 * without a common version. Every release must be able to read that refusal, so it never changes:
 *
 *   refused   0 u8 reason   1 u8 lowest version   2 u8 highest version
 */
import * as v from 'valibot'
import { Codec } from '../base/codec.ts'
import { hexId, type Infer, integer, maybe, oneOf, textWhere } from '../base/shape.ts'
import { ClusterLimits } from '../config.ts'
import { parsePeerAddress } from './peer-address.ts'

const version = integer(1, 255)
const versionsShape = v.pipe(
  v.object({ lowest: version, highest: version }),
  v.check(({ lowest, highest }) => lowest <= highest),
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

export type Versions = Infer<typeof versionsShape>
export type Hello = Infer<typeof helloShape>

/** The first byte of hello and welcome. */
export const handshakeFormat = 1
export const helloCodec = new Codec(handshakeFormat, helloShape)
/** `version` is the protocol version that both nodes use from now on. */
export const welcomeCodec = new Codec(handshakeFormat, v.object({ ...identity, version }))

/** Reasons to refuse a node. The index is the number on the wire. */
export const refusals = ['', 'version', 'cluster', 'sameNode', 'certificate', 'full', 'closing'] as const
export type HandshakeRefusal = Exclude<(typeof refusals)[number], ''>

export type Refused = { readonly reason: HandshakeRefusal; readonly versions: Versions }

/** Maximum payload length during the handshake. */
export const handshakeBytesMax = 256 + ClusterLimits.memberAddressBytesMax

export function encodeRefused({ reason, versions }: Refused): Uint8Array {
  return Uint8Array.of(refusals.indexOf(reason), versions.lowest, versions.highest)
}

export function decodeRefused(bytes: Uint8Array): Refused | undefined {
  if (bytes.length !== 3) return undefined
  const reason = refusals[bytes[0]!]
  const versions = { lowest: bytes[1]!, highest: bytes[2]! }
  return reason === undefined || reason === '' || !v.is(versionsShape, versions) ? undefined : { reason, versions }
}

/** Describes the versions of two nodes that have none in common. */
export function versionMismatch(own: Versions, other: Versions): string {
  const text = ({ lowest, highest }: Versions): string =>
    lowest === highest ? `version ${lowest}` : `versions ${lowest} to ${highest}`
  return `it speaks ${text(other)}, this node ${text(own)}`
}

/** Returns the highest version that both support, if any. */
export function commonVersion(a: Versions, b: Versions): number | undefined {
  const version = Math.min(a.highest, b.highest)
  return version < Math.max(a.lowest, b.lowest) ? undefined : version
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
