import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  endsInMarker,
  groupBytes,
  groupHeaderBytes,
  groupNumber,
  groupSequence,
  groupSyncedBytes,
  groupSyncedSequence,
  isGroup,
  logFormatVersion,
  retiredMagic,
  retiredSequence,
  retiredSynced,
  retirementMarker,
  retirementMarkerBytes,
  sealGroup,
} from '../../../../src/engine/storage/log/log-group.ts'
import { nativeCrc32 as crc32 } from '../../../../src/os/native-codecs.ts'
import { toHex } from '../../../support/bytes.ts'
import { seal } from '../../../support/engine/sim-store.ts'

const synced = { sequence: 0xffff_fffd, bytes: 0x4000_0000 }
const start = 8

function sealed(): { u8: Uint8Array; i32: Int32Array; end: number } {
  const u8 = new Uint8Array(64).fill(0xcc)
  const i32 = new Int32Array(u8.buffer)
  i32.set([1, -2, 3], (start + groupHeaderBytes) / 4)
  sealGroup(u8, i32, start, 44, 0xf000_0001, 2, 0xf000_0000, 0x4000_0000, seal)
  return { u8, i32, end: start + 44 }
}

test('LogGroup: the format version changes whenever the golden byte vectors change', () => {
  assert.equal(logFormatVersion, 7)
})

test('LogGroup: a group has exactly these bytes', () => {
  const { u8, end } = sealed()
  assert.equal(
    toHex(u8.slice(start, end)),
    [
      '53574731', // "SWG1"
      '69709e57', // checksum
      '010000f0', // sequence
      '02000000', // group number
      '2c000000', // bytes
      '000000f0', // synced sequence
      '00000040', // synced bytes
      '21436587', // secret
      '01000000feffffff03000000',
    ].join(''),
  )
  assert.deepEqual(u8.subarray(0, start), new Uint8Array(start).fill(0xcc))
  assert.deepEqual(u8.subarray(end), new Uint8Array(64 - end).fill(0xcc))
})

test('LogGroup: a retirement marker has exactly these bytes', () => {
  assert.equal(toHex(retirementMarker(0x89ab_cdef, synced, seal)), '53575231ca4c1cf3efcdab8953575231fdffffff00000040')
})

test('LogGroup: header fields of a sealed group are read as unsigned numbers', () => {
  const { u8, i32, end } = sealed()
  assert.ok(isGroup(u8, i32, start, end, seal))
  assert.equal(groupSequence(i32, start), 0xf000_0001)
  assert.equal(groupNumber(i32, start), 2)
  assert.equal(groupBytes(i32, start), 44)
  assert.equal(groupSyncedSequence(i32, start), 0xf000_0000)
  assert.equal(groupSyncedBytes(i32, start), 0x4000_0000)
})

test('LogGroup: any flipped bit in a group is detected', () => {
  const { u8, i32, end } = sealed()
  for (let bit = start * 8; bit < end * 8; bit++) {
    u8[bit >>> 3]! ^= 1 << (bit & 7)
    assert.equal(isGroup(u8, i32, start, end, seal), false, `bit ${bit}`)
    u8[bit >>> 3]! ^= 1 << (bit & 7)
  }
  assert.ok(isGroup(u8, i32, start, end, seal))
})

test('LogGroup: rejects groups with another secret, and markers if its low word differs', () => {
  const { u8, i32, end } = sealed()
  const marker = retirementMarker(5, synced, seal)
  for (const other of [
    { ...seal, low: 0 },
    { ...seal, high: 0 },
    { ...seal, low: seal.low ^ 1 },
  ]) {
    assert.equal(isGroup(u8, i32, start, end, other), false)
    const isForged = retiredSequence(marker, new Int32Array(marker.buffer), 0, other) >= 0
    assert.equal(isForged, other.low === seal.low)
  }
})

test('LogGroup: groups that are truncated or have an invalid length are rejected', () => {
  const { u8, i32, end } = sealed()
  for (let cut = 0; cut < end; cut++) assert.equal(isGroup(u8, i32, start, cut, seal), false, `cut at ${cut}`)
  for (const length of [0, 4, 28, 31, 33, 46, 0x7fff_fffc, 0xffff_fffc, 0x8000_0000]) {
    i32[start / 4 + 4] = length
    i32[start / 4 + 1] = crc32(u8, start + 8, Math.min(64, start + length))
    assert.equal(isGroup(u8, i32, start, 64, seal), false, `a length of ${length}`)
  }
})

test('LogGroup: a retirement marker can be read, and any flipped bit in it is detected', () => {
  const u8 = new Uint8Array(16 + retirementMarkerBytes)
  const i32 = new Int32Array(u8.buffer)
  u8.set(retirementMarker(0xffff_fffe, synced, seal), 16)
  assert.equal(retiredSequence(u8, i32, 16, seal), 0xffff_fffe)
  assert.deepEqual(retiredSynced(i32, 16), synced)
  assert.equal(retiredSequence(u8, i32, 0, seal), -1)
  for (let bit = 128; bit < u8.length * 8; bit++) {
    u8[bit >>> 3]! ^= 1 << (bit & 7)
    assert.equal(retiredSequence(u8, i32, 16, seal), -1, `bit ${bit}`)
    u8[bit >>> 3]! ^= 1 << (bit & 7)
  }
})

test('LogGroup: a retirement marker invalidates the group that it overwrites', () => {
  const { u8, i32, end } = sealed()
  assert.equal(retiredSequence(u8, i32, start, seal), -1)
  u8.set(retirementMarker(groupSequence(i32, start), synced, seal), start)
  assert.equal(isGroup(u8, i32, start, end, seal), false)
  assert.equal(retiredSequence(u8, i32, start, seal), 0xf000_0001)
})

test('LogGroup: a matching checksum alone does not make a retirement marker', () => {
  const words = new Int32Array([retiredMagic, -1, -1, 0, 0, 0])
  const u8 = new Uint8Array(words.buffer)
  assert.equal(words[1]! >>> 0, crc32(u8, 8, 24), 'The checksum holds')
  assert.equal(retiredSequence(u8, words, 0, seal), -1)
})

test('LogGroup: endsInMarker() detects a marker that a torn first group partly overwrote', () => {
  const { u8, i32 } = sealed()
  i32[start / 4 + 3] = 0
  assert.equal(endsInMarker(i32, start), false)
  const header = u8.slice(start, start + 16)
  for (let cut = 0; cut <= 16; cut++) {
    u8.set(retirementMarker(0x0102_0304, synced, seal), start)
    u8.set(header.subarray(0, cut), start)
    assert.equal(endsInMarker(i32, start), cut < 16, `torn at ${cut}`)
  }
})
