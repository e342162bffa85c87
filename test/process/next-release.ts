/**
 * A release after this one, as patches of the sources. It adds a cluster version, and changes three
 * formats as CONTRIBUTING.md says: it reads the old and the new form, and writes the new one only
 * once that version is active. This release would misread each new form.
 */
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import { version } from '../../src/os/version.ts'
import type { Patch } from '../bugs/patch.ts'

export const nextVersion = supportedVersions.newest + 1
export const nextReleaseName = `${version}-next`
/** A node logs this when it receives its first packet of the new format. */
export const newPacketLine = 'A packet of the new format has arrived'
/** The bit in the content type code of a new record. */
export const newRecordBit = 0x80

const build: readonly Patch[] = [
  {
    file: 'src/cluster/cluster-version.ts',
    find: `newest: ${supportedVersions.newest} }`,
    replace: `newest: ${nextVersion} }`,
  },
  { file: 'src/os/version.ts', find: '= manifest.version', replace: `= '${nextReleaseName}'` },
]

/** A packet has another version, and its epoch is inverted. */
const peerMessage: readonly Patch[] = [
  {
    file: 'src/cluster/replica/peer-packets.ts',
    find: 'peer.frames.begin(epoch, clock.epochMs(), clock.monotonicMs())',
    replace: `$&
      if (this.#options.version.active >= ${nextVersion}) peer.frames.i32.set([peer.frames.i32[0] + 1, ~epoch])`,
  },
  {
    file: 'src/engine/frames/packet.ts',
    find: 'u8.set(bytes.subarray(start))',
    replace: `$&
      if (i32[0] === packetVersion + 1) {
        i32.set([packetVersion, ~i32[1]])
        globalThis.hasNewPacket ??= process.stderr.write('${newPacketLine}\\n')
      }`,
  },
]

/** A simple record of a text has another content type code. */
const record: readonly Patch[] = [
  {
    file: 'src/engine/shard/key-writer.ts',
    find: 'store.stage(address, frame.keyHash, sync)',
    replace: `if (store.clusterVersion >= ${nextVersion} && u8[at + 12] & 1 && u8[at + 13] === 3) u8[at + 13] |= ${newRecordBit}
      $&`,
  },
  { file: 'src/engine/storage/record.ts', find: 'const code = u8[at + 13]!', replace: `$& & ~${newRecordBit}` },
  { file: 'src/engine/storage/record-cursor.ts', find: '(kinds >>> 8) & 0xff', replace: `$& & ~${newRecordBit}` },
]

/** The row `bucketId` has another field. */
const catalogRow: readonly Patch[] = [
  {
    file: 'src/node/data-directory/node-record.ts',
    find: "put('bucketId', { next })",
    replace: `put('bucketId', this.version.active >= ${nextVersion} ? { nextId: next } : { next })`,
  },
  {
    file: 'src/node/data-directory/node-record.ts',
    find: "this.#read<{ next: number }>('bucketId')?.next",
    replace: "this.#read('bucketId')?.nextId ?? $&",
  },
]

export const nextRelease: readonly Patch[] = [...build, ...peerMessage, ...record, ...catalogRow]
