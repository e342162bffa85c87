/**
 * Handshake of two nodes before they exchange messages, as payloads of frames of version 0
 * (frame.ts). The dialing node sends hello, and the other one responds with welcome or refused.
 * Numbers are little-endian. These formats never change.
 *
 *   hello     0 u8 lowest version   1 u8 highest version   2 u8 priority: 0 bulk, 1 probe   3 u8 0
 *             4 u64 cluster, 0 if unknown   12 u64 node
 *             20 u8 length of the sender's address, then the address in ASCII
 *   welcome   0 u8 version to use   1 u64 cluster, 0 if unknown   9 u64 node
 *   refused   0 u8 reason   1 u8 lowest version   2 u8 highest version
 *
 * The decoders accept any bytes and never throw.
 */
import { ByteReader, ByteWriter } from '../base/bytes.ts'
import { noId, readId, writeId } from '../base/ids.ts'
import { Limits } from '../config.ts'
import type { Priority } from '../env.ts'
import { parsePeerAddress } from './peer-address.ts'

export type Versions = { readonly lowest: number; readonly highest: number }

export type Hello = {
  readonly versions: Versions
  readonly priority: Priority
  /** Undefined if the node has not joined a cluster yet. */
  readonly clusterId: string | undefined
  readonly nodeId: string
  /** Address where other nodes reach the sender. */
  readonly address: string
}

export type Welcome = { readonly version: number; readonly clusterId: string | undefined; readonly nodeId: string }

/** Reasons to refuse a node. The index is the number on the wire. */
export const refusals = ['', 'version', 'cluster', 'sameNode', 'certificate', 'full', 'closing'] as const
export type HandshakeRefusal = Exclude<(typeof refusals)[number], ''>

export type Refused = { readonly reason: HandshakeRefusal; readonly versions: Versions }

/** Maximum payload length during the handshake. */
export const handshakeBytesMax = 21 + Limits.memberAddressBytesMax

export function encodeHello({ versions, priority, clusterId, nodeId, address }: Hello): Uint8Array {
  const writer = new ByteWriter()
  writer.u8(versions.lowest)
  writer.u8(versions.highest)
  writer.u8(priority === 'probe' ? 1 : 0)
  writer.u8(0)
  writeId(writer, clusterId ?? noId)
  writeId(writer, nodeId)
  writer.u8(address.length)
  writer.raw(Buffer.from(address, 'latin1'))
  return writer.toBytes()
}

export function decodeHello(bytes: Uint8Array): Hello | undefined {
  const reader = new ByteReader(bytes)
  const versions = { lowest: reader.u8(), highest: reader.u8() }
  const priority = reader.u8()
  const reserved = reader.u8()
  const clusterId = readId(reader)
  const nodeId = readId(reader)
  const address = Buffer.from(reader.raw(reader.u8())).toString('latin1')
  if (reader.failed || reader.remaining > 0 || priority > 1 || reserved !== 0 || !areVersions(versions))
    return undefined
  if (nodeId === noId || parsePeerAddress(address) === undefined) return undefined
  return { versions, priority: priority === 1 ? 'probe' : 'bulk', clusterId: knownId(clusterId), nodeId, address }
}

export function encodeWelcome({ version, clusterId, nodeId }: Welcome): Uint8Array {
  const writer = new ByteWriter()
  writer.u8(version)
  writeId(writer, clusterId ?? noId)
  writeId(writer, nodeId)
  return writer.toBytes()
}

export function decodeWelcome(bytes: Uint8Array): Welcome | undefined {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  const clusterId = readId(reader)
  const nodeId = readId(reader)
  if (reader.failed || reader.remaining > 0 || version === 0 || nodeId === noId) return undefined
  return { version, clusterId: knownId(clusterId), nodeId }
}

export function encodeRefused({ reason, versions }: Refused): Uint8Array {
  return Uint8Array.of(refusals.indexOf(reason), versions.lowest, versions.highest)
}

export function decodeRefused(bytes: Uint8Array): Refused | undefined {
  if (bytes.length !== 3) return undefined
  const reason = refusals[bytes[0]!]
  const versions = { lowest: bytes[1]!, highest: bytes[2]! }
  return reason === undefined || reason === '' || !areVersions(versions) ? undefined : { reason, versions }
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

function areVersions({ lowest, highest }: Versions): boolean {
  return lowest > 0 && lowest <= highest
}

function knownId(id: string): string | undefined {
  return id === noId ? undefined : id
}
