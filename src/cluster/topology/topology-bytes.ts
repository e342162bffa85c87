/**
 * The binary form of a topology, in which it is stored, voted on and sent. Numbers are
 * little-endian. A varint has 7 bits per byte, the lowest first.
 *
 *   whole      u8 version (3)  u8 0  frame  members  buckets  staged  partition x Q
 *   delta      u8 version (3)  u8 1  u32 epoch, u64 digest of the base  u64 digest of the result
 *              frame  u8 bits: 1 members follow, 2 buckets, 4 staged  members  buckets  staged
 *              u16 count  (u16 number, partition) x count, ascending: those that differ
 *
 *   frame      u64 cluster  u32 epoch  u8 log2 of Q  u8 1: a plan is due  u32 batch
 *              u32 next bucket id  u8 count  u64 voter x count  u8 count  u64 change x count
 *   members    u16 count, then each:
 *                u64 node  u8 state  weight  u32 joined at  u64 replaced node or 0
 *                u64 acceptor or 0  text address  text zone  text name, if bit 7 of state is set
 *   buckets    u16 count, then each:
 *                u32 id  text name  u8 n  level r  level w  u8 bits: 1 sloppy, 2 lww
 *                u8 durability: 0 server's default, 1 os, 2 interval, 3 sync
 *                u64 ttl or 0  u32 maximum value size or 0
 *   staged     u8 count, then each: u8 type, then by type:
 *                0 join     u64 node  weight  u64 acceptor or 0  text address  text zone
 *                1 leave    u64 node  u8 1: it is down
 *                2 replace  u64 leaving node  u8 1: it is down  the joining node, as above
 *                3 adjust   u64 node  weight  text zone
 *   partition  u8 bits: 0-2 stage, 3-5 length of old, 6 new differs and follows
 *              member x length of old  [u8 length of new  member x length of new]
 *              varint since  varint since - minEpoch
 *   member     index in the list of members: u8, or u16 if there are more than 256
 *   weight     u16, in hundredths
 *   level      u8: 1 to 5 replicas, 6 one, 7 quorum, 8 all
 *   text       u8 length  bytes of UTF-8
 *
 * 1024 partitions of three replicas take 7 KiB. Each topology has exactly one encoding: the decoder
 * encodes its result again and compares. So equal digests mean equal bytes. The decoder takes any
 * bytes and never throws. It returns only topologies that satisfy `invariantsOf`.
 */

import { ByteReader, ByteWriter, copyOf, equalBytes } from '../../base/bytes.ts'
import { idOf, noId, readId, writeId } from '../../base/hex-id.ts'
import { SipHash } from '../../base/siphash.ts'
import { Limits } from '../../config.ts'
import { invariantsOf } from './invariants.ts'
import {
  type BucketLevel,
  isSameList,
  memberPhases,
  type PartitionState,
  type StagedChange,
  type StagedMember,
  stages,
  type Topology,
  type TopologyBucket,
  type TopologyMember,
} from './topology.ts'

export const topologyVersion = 3
const wholeKind = 0
const deltaKind = 1
const durabilities = [undefined, 'os', 'interval', 'sync'] as const
const levelNames = ['one', 'quorum', 'all'] as const
const namedLevelBase = Limits.replicasMax + 1
const utf8 = new TextEncoder()
const utf8Reader = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
/** Not secret: the digest tells topologies apart, but proves nothing. */
const digestKey = utf8.encode('sunwise topology')

type Frame = Pick<Topology, 'clusterId' | 'epoch' | 'isPlanDue' | 'batch' | 'nextBucketId' | 'voters' | 'changes'> & {
  readonly partitionCount: number
}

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
  const form = { bytes: bytesOf(topology), digest: undefined }
  forms.set(topology, form)
  return form
}

function bytesOf(topology: Topology): Uint8Array {
  const { members, buckets, partitions } = topology
  const writer = new ByteWriter(1024 + 48 * members.length + 48 * buckets.length + 9 * partitions.length)
  writer.u8(topologyVersion)
  writer.u8(wholeKind)
  writeFrame(writer, topology)
  writeMembers(writer, members)
  writeBuckets(writer, buckets)
  writeStaged(writer, topology.staged)
  const memberIndexes = memberIndexesOf(members)
  for (const partition of partitions) writePartition(writer, partition, memberIndexes)
  return writer.toBytes()
}

/** Returns the topology, or undefined for malformed bytes. */
export function decodeTopology(bytes: Uint8Array): Topology | undefined {
  if (bytes.length > Limits.topologyBytesMax) return undefined
  const known = decodedLately.find((topology) => isSameBytes(formOf(topology).bytes, bytes))
  if (known !== undefined) return known
  const reader = new ByteReader(bytes)
  if (reader.u8() !== topologyVersion || reader.u8() !== wholeKind) return undefined
  const frame = readFrame(reader)
  if (frame === undefined) return undefined
  const members = readMembers(reader)
  const buckets = members === undefined ? undefined : readBuckets(reader)
  const staged = buckets === undefined ? undefined : readStaged(reader)
  if (members === undefined || buckets === undefined || staged === undefined) return undefined
  // Allocate nothing for partitions that the bytes cannot hold.
  if (reader.remaining < frame.partitionCount * partitionBytesMin) return undefined
  const partitions: PartitionState[] = []
  for (let index = 0; index < frame.partitionCount; index++) {
    const partition = readPartition(reader, members)
    if (partition === undefined) return undefined
    partitions.push(partition)
  }
  const topology = topologyOf(frame, members, buckets, staged, partitions)
  if (reader.failed || invariantsOf(topology).length > 0) return undefined
  return isSameBytes(formOf(topology).bytes, bytes) ? remembered(topology) : undefined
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

/** Returns a digest of the staged changes, to detect that they have changed. */
export function digestOfStaged({ staged }: Pick<Topology, 'staged'>): string {
  const writer = new ByteWriter()
  writeStaged(writer, staged)
  return digestOfBytes(writer.toBytes())
}

/** Encodes the difference between a topology and a later one of the same cluster. */
export function encodeDelta(before: Topology, beforeDigest: string, after: Topology, afterDigest: string): Uint8Array {
  const writer = new ByteWriter(1024)
  writer.u8(topologyVersion)
  writer.u8(deltaKind)
  writer.u32(before.epoch)
  writeId(writer, beforeDigest)
  writeId(writer, afterDigest)
  writeFrame(writer, after)
  const hasMembers = !encodeEqually(before.members, after.members, writeMembers)
  const hasBuckets = !encodeEqually(before.buckets, after.buckets, writeBuckets)
  const hasStaged = !encodeEqually(before.staged, after.staged, writeStaged)
  writer.u8((hasMembers ? 1 : 0) | (hasBuckets ? 2 : 0) | (hasStaged ? 4 : 0))
  if (hasMembers) writeMembers(writer, after.members)
  if (hasBuckets) writeBuckets(writer, after.buckets)
  if (hasStaged) writeStaged(writer, after.staged)
  const changed = after.partitions.flatMap((partition, index) =>
    isSamePartition(partition, before.partitions[index]!) ? [] : [index],
  )
  writer.u16(changed.length)
  const memberIndexes = memberIndexesOf(after.members)
  for (const index of changed) {
    writer.u16(index)
    writePartition(writer, after.partitions[index]!, memberIndexes)
  }
  return writer.toBytes()
}

/**
 * Returns the epoch and digest of a delta's base, and the digest of its result, without reading the
 * rest. Returns undefined if the bytes are not a delta.
 */
export function deltaHead(
  bytes: Uint8Array,
): { readonly epoch: number; readonly digest: string; readonly result: string } | undefined {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== topologyVersion || reader.u8() !== deltaKind) return undefined
  const head = { epoch: reader.u32(), digest: readId(reader), result: readId(reader) }
  return reader.failed ? undefined : head
}

/** Applies a delta to `before`. Returns undefined if the delta has another base or is malformed. */
export function applyDelta(before: Topology, beforeDigest: string, bytes: Uint8Array): Topology | undefined {
  if (bytes.length > Limits.topologyBytesMax) return undefined
  const head = deltaHead(bytes)
  if (head === undefined || head.epoch !== before.epoch || head.digest !== beforeDigest) return undefined
  const known = successors.get(before)
  if (known !== undefined && isSameBytes(known.delta, bytes)) return known.after
  const reader = new ByteReader(bytes, 2 + 4 + 8 + 8)
  const frame = readFrame(reader)
  if (frame === undefined || frame.partitionCount !== before.partitions.length || frame.epoch <= before.epoch)
    return undefined
  const bits = reader.u8()
  const members = (bits & 1) !== 0 ? readMembers(reader) : before.members
  const buckets = members !== undefined && (bits & 2) !== 0 ? readBuckets(reader) : before.buckets
  const staged = buckets !== undefined && (bits & 4) !== 0 ? readStaged(reader) : before.staged
  if (members === undefined || buckets === undefined || staged === undefined) return undefined
  const partitions = [...before.partitions]
  for (let left = reader.u16(); left > 0; left--) {
    const index = reader.u16()
    const partition = readPartition(reader, members)
    if (partition === undefined || index >= partitions.length) return undefined
    partitions[index] = partition
  }
  const after = topologyOf(frame, members, buckets, staged, partitions)
  if (reader.failed || invariantsOf(after).length > 0 || digestOf(after) !== head.result) return undefined
  if (!isSameBytes(encodeDelta(before, beforeDigest, after, head.result), bytes)) return undefined
  // Reuse the topology if it was already decoded as a whole.
  const same = decodedLately.find((topology) => isSameBytes(formOf(topology).bytes, formOf(after).bytes))
  const result = same ?? remembered(after)
  successors.set(before, { delta: copyOf(bytes), after: result })
  return result
}

// The frame.

function writeFrame(writer: ByteWriter, topology: Topology): void {
  writeId(writer, topology.clusterId)
  writer.u32(topology.epoch)
  writer.u8(Math.log2(topology.partitions.length))
  writer.u8(topology.isPlanDue ? 1 : 0)
  writer.u32(topology.batch)
  writer.u32(topology.nextBucketId)
  for (const ids of [topology.voters, topology.changes]) {
    writer.u8(ids.length)
    for (const id of ids) writeId(writer, id)
  }
}

function readFrame(reader: ByteReader): Frame | undefined {
  const clusterId = readId(reader)
  const epoch = reader.u32()
  const shift = reader.u8()
  const isPlanDue = reader.u8() === 1
  const batch = reader.u32()
  const nextBucketId = reader.u32()
  const voters = readIds(reader)
  const changes = readIds(reader)
  if (reader.failed || shift > Math.log2(Limits.partitionsMax)) return undefined
  return { clusterId, epoch, partitionCount: 2 ** shift, isPlanDue, batch, nextBucketId, voters, changes }
}

function topologyOf(
  { partitionCount: _, ...frame }: Frame,
  members: readonly TopologyMember[],
  buckets: readonly TopologyBucket[],
  staged: readonly StagedChange[],
  partitions: readonly PartitionState[],
): Topology {
  return { ...frame, members, buckets, staged, partitions }
}

// Members.

/**
 * Releases without member names reject this bit. No member gets a name while such a node is in the
 * cluster (member-lifecycle.ts).
 */
const hasNameBit = 1 << 7

function writeMembers(writer: ByteWriter, members: readonly TopologyMember[]): void {
  writer.u16(members.length)
  for (const { nodeId, name, state, weight, joinedAt, replaces, acceptor, address, zone } of members) {
    writeId(writer, nodeId)
    writer.u8(memberPhases.indexOf(state) | (name === undefined ? 0 : hasNameBit))
    writer.u16(Math.round(weight * 100))
    writer.u32(joinedAt)
    writeId(writer, replaces ?? noId)
    writeId(writer, acceptor ?? noId)
    writeText(writer, address)
    writeText(writer, zone)
    if (name !== undefined) writeText(writer, name)
  }
}

function readMembers(reader: ByteReader): readonly TopologyMember[] | undefined {
  const members: TopologyMember[] = []
  const count = reader.u16()
  if (count > Limits.clusterMembersMax) return undefined
  for (let left = count; left > 0; left--) {
    const nodeId = readId(reader)
    const bits = reader.u8()
    const state = memberPhases[bits & ~hasNameBit]
    const weight = reader.u16() / 100
    const joinedAt = reader.u32()
    const replaced = readId(reader)
    const acceptorId = readId(reader)
    const address = readText(reader)
    const zone = readText(reader)
    const name = (bits & hasNameBit) === 0 ? {} : { name: readText(reader) ?? '' }
    if (reader.failed || state === undefined || address === undefined || zone === undefined) return undefined
    const replaces = replaced === noId ? undefined : replaced
    const acceptor = acceptorId === noId ? undefined : acceptorId
    members.push({ nodeId, ...name, address, weight, zone, joinedAt, state, replaces, acceptor })
  }
  return members
}

// Buckets.

function writeBuckets(writer: ByteWriter, buckets: readonly TopologyBucket[]): void {
  writer.u16(buckets.length)
  for (const bucket of buckets) {
    writer.u32(bucket.id)
    writeText(writer, bucket.name)
    writer.u8(bucket.n)
    writer.u8(levelNumber(bucket.r))
    writer.u8(levelNumber(bucket.w))
    writer.u8((bucket.sloppy ? 1 : 0) | (bucket.conflict === 'lww' ? 2 : 0))
    writer.u8(durabilities.indexOf(bucket.durability))
    writer.u64(bucket.ttlMs ?? 0)
    writer.u32(bucket.valueBytesMax ?? 0)
  }
}

function readBuckets(reader: ByteReader): readonly TopologyBucket[] | undefined {
  const buckets: TopologyBucket[] = []
  const count = reader.u16()
  if (count > Limits.bucketsMax) return undefined
  for (let left = count; left > 0; left--) {
    const id = reader.u32()
    const name = readText(reader)
    const n = reader.u8()
    const r = levelOf(reader.u8())
    const w = levelOf(reader.u8())
    const bits = reader.u8()
    const durability = durabilities[reader.u8()]
    const ttlMs = reader.u64() || undefined
    const valueBytesMax = reader.u32() || undefined
    if (reader.failed || name === undefined || r === undefined || w === undefined) return undefined
    const conflict = (bits & 2) !== 0 ? 'lww' : 'siblings'
    buckets.push({ id, name, n, r, w, sloppy: (bits & 1) !== 0, conflict, durability, ttlMs, valueBytesMax })
  }
  return buckets
}

function levelNumber(level: BucketLevel): number {
  return typeof level === 'number' ? level : namedLevelBase + levelNames.indexOf(level)
}

function levelOf(number: number): BucketLevel | undefined {
  return number < namedLevelBase ? number : levelNames[number - namedLevelBase]
}

// Staged changes.

const changeTypes = ['join', 'leave', 'replace', 'adjust'] as const

function writeStaged(writer: ByteWriter, staged: readonly StagedChange[]): void {
  writer.u8(staged.length)
  for (const change of staged) {
    writer.u8(changeTypes.indexOf(change.type))
    switch (change.type) {
      case 'join':
        writeJoiner(writer, change)
        break
      case 'leave':
        writeId(writer, change.nodeId)
        writer.u8(change.isDown ? 1 : 0)
        break
      case 'replace':
        writeId(writer, change.leaver)
        writer.u8(change.isDown ? 1 : 0)
        writeJoiner(writer, change.joiner)
        break
      case 'adjust':
        writeId(writer, change.nodeId)
        writer.u16(Math.round(change.weight * 100))
        writeText(writer, change.zone)
    }
  }
}

function readStaged(reader: ByteReader): readonly StagedChange[] | undefined {
  const staged: StagedChange[] = []
  for (let left = reader.u8(); left > 0; left--) {
    const change = readStagedChange(reader)
    if (change === undefined || reader.failed) return undefined
    staged.push(change)
  }
  return staged
}

function readStagedChange(reader: ByteReader): StagedChange | undefined {
  const type = changeTypes[reader.u8()]
  if (type === undefined) return undefined
  if (type === 'join') {
    const joiner = readJoiner(reader)
    return joiner === undefined ? undefined : { type, ...joiner }
  }
  const nodeId = readId(reader)
  if (type === 'adjust') {
    const weight = reader.u16() / 100
    const zone = readText(reader)
    return zone === undefined ? undefined : { type, nodeId, weight, zone }
  }
  const isDown = reader.u8() === 1
  if (type === 'leave') return { type, nodeId, isDown }
  const joiner = readJoiner(reader)
  return joiner === undefined ? undefined : { type, leaver: nodeId, isDown, joiner }
}

function writeJoiner(writer: ByteWriter, { nodeId, weight, acceptor, address, zone }: StagedMember): void {
  writeId(writer, nodeId)
  writer.u16(Math.round(weight * 100))
  writeId(writer, acceptor ?? noId)
  writeText(writer, address)
  writeText(writer, zone)
}

function readJoiner(reader: ByteReader): StagedMember | undefined {
  const nodeId = readId(reader)
  const weight = reader.u16() / 100
  const acceptorId = readId(reader)
  const address = readText(reader)
  const zone = readText(reader)
  if (address === undefined || zone === undefined) return undefined
  return { nodeId, address, weight, zone, acceptor: acceptorId === noId ? undefined : acceptorId }
}

// Partitions.

/** One byte each for the bits, a replica and two varints. */
const partitionBytesMin = 4
const stageBits = 0b111
const lengthShift = 3
const hasNewBit = 1 << 6

/** Returns the index of each member in the list. */
function memberIndexesOf(members: readonly TopologyMember[]): ReadonlyMap<string, number> {
  return new Map(members.map(({ nodeId }, index) => [nodeId, index]))
}

function writePartition(
  writer: ByteWriter,
  partition: PartitionState,
  memberIndexes: ReadonlyMap<string, number>,
): void {
  const { stage, old, new: added, since, minEpoch } = partition
  const hasNew = !isSameList(old, added)
  writer.u8(stages.indexOf(stage) | (old.length << lengthShift) | (hasNew ? hasNewBit : 0))
  writeReplicas(writer, old, memberIndexes)
  if (hasNew) {
    writer.u8(added.length)
    writeReplicas(writer, added, memberIndexes)
  }
  writeVarint(writer, since)
  writeVarint(writer, since - minEpoch)
}

function readPartition(reader: ByteReader, members: readonly TopologyMember[]): PartitionState | undefined {
  const bits = reader.u8()
  const stage = stages[bits & stageBits]
  const old = readReplicas(reader, (bits >>> lengthShift) & 0b111, members)
  const added = (bits & hasNewBit) === 0 ? old : readReplicas(reader, reader.u8(), members)
  const since = readVarint(reader)
  const minEpoch = since - readVarint(reader)
  if (reader.failed || stage === undefined || old === undefined || added === undefined) return undefined
  return { stage, old, new: added, since, minEpoch }
}

function writeReplicas(writer: ByteWriter, list: readonly string[], memberIndexes: ReadonlyMap<string, number>): void {
  for (const nodeId of list) {
    if (memberIndexes.size > 256) writer.u16(memberIndexes.get(nodeId)!)
    else writer.u8(memberIndexes.get(nodeId)!)
  }
}

function readReplicas(
  reader: ByteReader,
  length: number,
  members: readonly TopologyMember[],
): readonly string[] | undefined {
  if (length > Limits.replicasMax) return undefined
  const list: string[] = []
  for (let left = length; left > 0; left--) {
    const member = members[members.length > 256 ? reader.u16() : reader.u8()]
    if (member === undefined) return undefined
    list.push(member.nodeId)
  }
  return list
}

function isSamePartition(a: PartitionState, b: PartitionState): boolean {
  if (a === b) return true
  const isSame = a.stage === b.stage && a.since === b.since && a.minEpoch === b.minEpoch
  return isSame && isSameList(a.old, b.old) && isSameList(a.new, b.new)
}

// Numbers, ids and texts.

function writeVarint(writer: ByteWriter, value: number): void {
  let left = value
  for (; left >= 0x80; left = Math.floor(left / 0x80)) writer.u8((left % 0x80) | 0x80)
  writer.u8(left)
}

/**
 * Reads a u32 of at most five bytes. If the varint is longer, its remaining bytes stay unread, and
 * the decoded topology fails validation.
 */
function readVarint(reader: ByteReader): number {
  let value = 0
  for (let factor = 1; factor <= 0x80 ** 4; factor *= 0x80) {
    const byte = reader.u8()
    value += (byte & 0x7f) * factor
    if (byte < 0x80) break
  }
  return value
}

function readIds(reader: ByteReader): readonly string[] {
  const ids: string[] = []
  for (let left = reader.u8(); left > 0 && !reader.failed; left--) ids.push(readId(reader))
  return ids
}

export function writeText(writer: ByteWriter, text: string): void {
  if (!isAscii(text)) {
    const bytes = utf8.encode(text)
    writer.u8(bytes.length)
    writer.raw(bytes)
    return
  }
  // Most texts are ASCII: names, hosts and ports. `TextEncoder` would take longer than all the rest
  // of a small topology.
  writer.u8(text.length)
  for (let index = 0; index < text.length; index++) writer.u8(text.charCodeAt(index))
}

function isAscii(text: string): boolean {
  for (let index = 0; index < text.length; index++) if (text.charCodeAt(index) >= 0x80) return false
  return true
}

export function readText(reader: ByteReader): string | undefined {
  const bytes = reader.raw(reader.u8())
  if (bytes.every((byte) => byte < 0x80)) return String.fromCharCode(...bytes)
  try {
    return utf8Reader.decode(bytes)
  } catch {
    return undefined
  }
}

function encodeEqually<Value>(a: Value, b: Value, write: (writer: ByteWriter, value: Value) => void): boolean {
  if (a === b) return true
  const [first, second] = [new ByteWriter(), new ByteWriter()]
  write(first, a)
  write(second, b)
  return isSameBytes(first.toBytes(), second.toBytes())
}

function isSameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && equalBytes(a, 0, b, 0, a.length)
}
