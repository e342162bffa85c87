/**
 * The form in which a topology is stored, voted on and sent, whole or as a delta. Its records are
 * declared (topology-shapes.ts, base/codec.ts). Only the partition table is binary, because it is
 * large. Numbers are little-endian. A varint has 7 bits per byte, the lowest first.
 *
 *   table      partition x Q
 *   changes    (u16 number, partition) for each partition that differs, ascending
 *
 *   partition  u8 bits: 0-2 stage, 3-6 length of old, 7 `more` follows
 *              member x length of old  [more]  varint since  varint since - minEpoch
 *   more       u8 bits: 0-3 length of new, or 0 if it is the same list, 4 oldSpans, 5 newSpans
 *              member x length of new
 *   member     index in the list of members: u8, or u16 if there are more than 256
 *
 * 1024 partitions of three replicas take 7 KiB. Each topology has exactly one encoding: the decoder
 * encodes its result again and compares. So equal digests mean equal bytes. The decoder takes any
 * bytes and never throws. It returns only topologies that satisfy `invariantsOf`.
 *
 * A decoded topology shares its unchanged parts with the one before, and partitions that changed
 * alike share one object. Callers cache by identity, so an epoch costs them only what it changes.
 */

import * as v from 'valibot'
import { copyOf, isSameBytes } from '../../base/bytes.ts'
import { Codec } from '../../base/codec.ts'
import { SipHash } from '../../base/hashing/siphash.ts'
import { idOf } from '../../base/ids.ts'
import { bytes as binary, hex64, type Infer, isEqual, u32 } from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import { VarintReader, VarintWriter } from '../../model/versions/merging/varint.ts'
import { invariantsOf } from './invariants.ts'
import { isSameList, type PartitionState, stages, type Topology, type TopologyMember, withSpans } from './topology.ts'
import { impliedInVersion1, topologyShape, topologyShape1 } from './topology-shapes.ts'

const tableShape = binary(0, ClusterLimits.topologyBytesMax)
type Fields = Infer<typeof topologyShape>
const fieldNames = Object.keys(topologyShape.entries) as (keyof Fields)[]

/** A delta also has `fields`: those that differ from the base. */
const deltaEntries = {
  baseEpoch: u32,
  baseDigest: hex64,
  /** The digest of the result. */
  digest: hex64,
  /** The partitions that differ: `changes` above. */
  partitions: tableShape,
}

const wholeCodec = new Codec(15, v.object({ ...topologyShape.entries, partitions: tableShape }))
const deltaCodec = new Codec(15, v.object({ ...deltaEntries, fields: v.partial(topologyShape) }))
/** The forms of cluster version 1. */
const wholeCodec1 = new Codec(14, v.object({ ...topologyShape1.entries, partitions: tableShape }))
const deltaCodec1 = new Codec(14, v.object({ ...deltaEntries, fields: v.partial(topologyShape1) }))
/** Some data directories of cluster version 1 have a topology without the field `unreplaced`. */
const earlyCodec = new Codec(14, v.omit(wholeCodec1.shape, ['unreplaced']))

/** Not secret: the digest tells topologies apart, but proves nothing. */
const digestKey = new TextEncoder().encode('sunwise topology')

/** The encoded topology, and its lazily computed digest. */
type Form = { readonly bytes: Uint8Array; digest: string | undefined }

/**
 * These caches avoid repeated work: voting, storing and sending all encode or decode an epoch.
 * Topologies are immutable, so each keeps its encoding and the result of the last delta applied to
 * it. Recently decoded topologies are looked up by their bytes.
 */
const forms = new WeakMap<Topology, Form>()
const successors = new WeakMap<Topology, { readonly delta: Uint8Array; readonly after: Topology }>()
const decodedLately: Topology[] = []
const decodedMax = 4

export function encodeTopology(topology: Topology): Uint8Array {
  return formOf(topology).bytes.slice()
}

function formOf(topology: Topology): Form {
  const present = forms.get(topology)
  if (present !== undefined) return present
  const form = { bytes: encodeWhole(topology), digest: undefined }
  forms.set(topology, form)
  return form
}

function encodeWhole(topology: Topology): Uint8Array {
  const { members, partitions } = topology
  const writer = new VarintWriter(9 * partitions.length)
  const memberIndexes = memberIndexesOf(members)
  for (const partition of partitions) writePartition(writer, partition, memberIndexes)
  const codec = topology.clusterVersion === 1 ? wholeCodec1 : wholeCodec
  return codec.encode({ ...topology, partitions: writer.written })
}

/** Returns a stored topology in a form that `decodeTopology` takes, if it has an earlier one. */
export function migrateTopology(bytes: Uint8Array): Uint8Array {
  const early = earlyCodec.decode(bytes)
  return early === undefined ? bytes : wholeCodec1.encode({ ...early, unreplaced: [] })
}

/** Returns the topology, or undefined for malformed bytes. */
export function decodeTopology(bytes: Uint8Array): Topology | undefined {
  if (bytes.length > ClusterLimits.topologyBytesMax) return undefined
  const known = decodedLately.find((topology) => isSameBytes(formOf(topology).bytes, bytes))
  if (known !== undefined) return known
  const fields = wholeCodec.decode(bytes) ?? wholeCodec1.decode(bytes)
  if (fields === undefined) return undefined
  const whole = { ...impliedInVersion1, ...fields }
  const reader = new VarintReader(whole.partitions)
  const latest = decodedLately.at(-1)
  const partitions: PartitionState[] = []
  const distinct = new Map<string, PartitionState>()
  while (reader.remaining > 0) {
    const partition = readPartition(reader, whole.members)
    if (partition === undefined || partitions.length === ClusterLimits.partitionsMax) return undefined
    const before = latest?.partitions[partitions.length]
    partitions.push(before !== undefined && isSamePartition(before, partition) ? before : interned(partition, distinct))
  }
  const unchanged = fieldNames.filter((name) => latest && name in whole && isSameField(name, latest, whole))
  const topology = { ...whole, ...Object.fromEntries(unchanged.map((name) => [name, latest![name]])), partitions }
  if (invariantsOf(topology).length > 0) return undefined
  return isSameBytes(formOf(topology).bytes, bytes) ? remembered(topology) : undefined
}

function isSameField(name: keyof Fields, { [name]: a }: Fields, { [name]: b }: Fields): boolean {
  return a === undefined || b === undefined ? a === b : isEqual(topologyShape.entries[name], a, b)
}

function remembered(topology: Topology): Topology {
  decodedLately.push(topology)
  if (decodedLately.length > decodedMax) decodedLately.shift()
  return topology
}

/** Returns sixteen hexadecimal digits, equal for equal topologies. */
export function digestOf(topology: Topology): string {
  const form = formOf(topology)
  form.digest ??= digestOfBytes(form.bytes)
  return form.digest
}

/** Returns the `digestOf` of an encoded topology. */
export function digestOfBytes(bytes: Uint8Array): string {
  const hash = new SipHash(digestKey)
  hash.update(bytes, 0, bytes.length)
  hash.finish()
  return idOf(hash.low, hash.high)
}

/** Encodes the difference between a topology and a later one of the same cluster. */
export function encodeDelta(before: Topology, beforeDigest: string, after: Topology, afterDigest: string): Uint8Array {
  const changed = fieldNames.filter((name) => !isSameField(name, before, after))
  const writer = new VarintWriter()
  const memberIndexes = memberIndexesOf(after.members)
  for (const [index, partition] of after.partitions.entries()) {
    if (isSamePartition(partition, before.partitions[index]!)) continue
    writer.u16(index)
    writePartition(writer, partition, memberIndexes)
  }
  const codec = after.clusterVersion === 1 ? deltaCodec1 : deltaCodec
  return codec.encode({
    baseEpoch: before.epoch,
    baseDigest: beforeDigest,
    digest: afterDigest,
    fields: Object.fromEntries(changed.map((name) => [name, after[name]])),
    partitions: writer.written,
  })
}

const decodeDelta = (bytes: Uint8Array) => deltaCodec.decode(bytes) ?? deltaCodec1.decode(bytes)

/** Returns the epoch that a delta starts from, or undefined if the bytes are not a delta. */
export function baseEpochOf(bytes: Uint8Array): number | undefined {
  return decodeDelta(bytes)?.baseEpoch
}

/** Applies a delta to `before`. Returns undefined if the delta has another base or is malformed. */
export function applyDelta(before: Topology, beforeDigest: string, bytes: Uint8Array): Topology | undefined {
  if (bytes.length > ClusterLimits.topologyBytesMax) return undefined
  const delta = decodeDelta(bytes)
  if (delta?.baseEpoch !== before.epoch || delta.baseDigest !== beforeDigest) return undefined
  const known = successors.get(before)
  if (known !== undefined && isSameBytes(known.delta, bytes)) return known.after
  const partitions = [...before.partitions]
  // The decoder returns no field with the value undefined.
  const after = { ...before, ...(delta.fields as Partial<Fields>), partitions }
  const reader = new VarintReader(delta.partitions)
  const distinct = new Map<string, PartitionState>()
  while (reader.remaining > 0) {
    const index = reader.u16()
    const partition = readPartition(reader, after.members)
    if (partition === undefined || index >= partitions.length) return undefined
    partitions[index] = interned(partition, distinct)
  }
  if (after.epoch <= before.epoch || invariantsOf(after).length > 0 || digestOf(after) !== delta.digest)
    return undefined
  if (!isSameBytes(encodeDelta(before, beforeDigest, after, delta.digest), bytes)) return undefined
  // Reuse the topology if it was already decoded as a whole.
  const same = decodedLately.find((topology) => isSameBytes(formOf(topology).bytes, formOf(after).bytes))
  const result = same ?? remembered(after)
  successors.set(before, { delta: copyOf(bytes), after: result })
  return result
}

// Partitions.

const stageBits = 0b111
const lengthShift = 3
const lengthBits = 0b1111
const hasMoreBit = 1 << 7
const oldSpansBit = 1 << 4
const newSpansBit = 1 << 5

/** Returns the index of each member in the list. */
function memberIndexesOf(members: readonly TopologyMember[]): ReadonlyMap<string, number> {
  return new Map(members.map(({ nodeId }, index) => [nodeId, index]))
}

function writePartition(
  writer: VarintWriter,
  partition: PartitionState,
  memberIndexes: ReadonlyMap<string, number>,
): void {
  const { stage, old, oldSpans, newSpans, since, minEpoch } = partition
  const added = isSameList(old, partition.new) ? [] : partition.new
  const more = added.length | (oldSpans ? oldSpansBit : 0) | (newSpans ? newSpansBit : 0)
  writer.u8(stages.indexOf(stage) | (old.length << lengthShift) | (more === 0 ? 0 : hasMoreBit))
  writeReplicas(writer, old, memberIndexes)
  if (more !== 0) writer.u8(more)
  writeReplicas(writer, added, memberIndexes)
  writer.uint(since)
  writer.uint(since - minEpoch)
}

function readPartition(reader: VarintReader, members: readonly TopologyMember[]): PartitionState | undefined {
  const bits = reader.u8()
  const stage = stages[bits & stageBits]
  const old = readReplicas(reader, (bits >>> lengthShift) & lengthBits, members)
  const more = bits & hasMoreBit ? reader.u8() : 0
  const added = more & lengthBits ? readReplicas(reader, more & lengthBits, members) : old
  const since = reader.uint()
  const minEpoch = since - reader.uint()
  if (reader.failed || stage === undefined || old === undefined || added === undefined) return undefined
  const partition = { stage, old, new: added, since, minEpoch }
  return more > lengthBits ? withSpans(partition, (more & oldSpansBit) !== 0, (more & newSpansBit) !== 0) : partition
}

function writeReplicas(
  writer: VarintWriter,
  list: readonly string[],
  memberIndexes: ReadonlyMap<string, number>,
): void {
  for (const nodeId of list) {
    if (memberIndexes.size > 256) writer.u16(memberIndexes.get(nodeId)!)
    else writer.u8(memberIndexes.get(nodeId)!)
  }
}

function readReplicas(
  reader: VarintReader,
  length: number,
  members: readonly TopologyMember[],
): readonly string[] | undefined {
  const list: string[] = []
  for (let left = length; left > 0; left--) {
    const member = members[members.length > 256 ? reader.u16() : reader.u8()]
    if (member === undefined) return undefined
    list.push(member.nodeId)
  }
  return list
}

/** Returns the equal partition in `distinct`, after adding this one if there is none. */
function interned(partition: PartitionState, distinct: Map<string, PartitionState>): PartitionState {
  const key = JSON.stringify(partition)
  if (!distinct.has(key)) distinct.set(key, partition)
  return distinct.get(key)!
}

function isSamePartition(a: PartitionState, b: PartitionState): boolean {
  if (a === b) return true
  const isSame = a.stage === b.stage && a.since === b.since && a.minEpoch === b.minEpoch
  return (
    isSame &&
    a.oldSpans === b.oldSpans &&
    a.newSpans === b.newSpans &&
    isSameList(a.old, b.old) &&
    isSameList(a.new, b.new)
  )
}
