/**
 * The values that the hunt for torn reads writes, and how readers check them. Version `v` of key
 * `k` follows from these two numbers: whether it is a deletion, its length and each byte.
 *
 * Two arrays in shared memory limit what a read may return. The shard thread stores a version in
 * `staged` before it can become visible, and in `published` after it is visible. A reader loads
 * `published` before its read and `staged` after it.
 */

/** Maximum length of a value, in bytes. */
export const valueBytesMax = 1016
const valueHeaderBytes = 8
/** Number of keys in each dozen that are deleted now and then. */
const transientOf12 = 4
/** Every fourth version of a transient key is a deletion. */
const deletionPeriod = 4

/** Words of `HuntShared.flags`. */
export const HuntFlag = {
  /** 1: readers end their round. */
  stop: 0,
  /** Wrong reads so far. */
  wrong: 1,
  /** Number of keys that the shard thread has begun to write. */
  keys: 2,
} as const

/** Shared memory of one round, besides that of the shard. All are `Int32Array` words. */
export type HuntShared = {
  readonly staged: SharedArrayBuffer
  readonly published: SharedArrayBuffer
  readonly flags: SharedArrayBuffer
}

/** Returns the name of a key. `tags` is the number of hash tags, and so of partitions. */
export function keyName(key: number, tags: number, round: number): string {
  return `{tag${(key * 7 + round) % tags}-${round}}${key}`
}

function mix(key: number, version: number): number {
  let hash = Math.imul(key + 1, 0x9e3779b1) ^ Math.imul(version, 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 15), 0xc2b2ae35)
  hash = Math.imul(hash ^ (hash >>> 13), 0x27d4eb2f)
  return (hash ^ (hash >>> 16)) >>> 0
}

/** Returns whether the key is deleted now and then. Other keys are never deleted. */
export function isTransient(key: number): boolean {
  return key % 12 < transientOf12
}

export function isDeletion(key: number, version: number): boolean {
  return version === 0 || (isTransient(key) && version % deletionPeriod === 0)
}

/** Returns the last version up to `version` that leaves the key absent. 0: before its first write. */
export function lastDeletion(key: number, version: number): number {
  return isTransient(key) ? version - (version % deletionPeriod) : 0
}

export function valueBytesOf(key: number, version: number): number {
  const hash = mix(key, version)
  return valueHeaderBytes + (hash & 15 ? hash % 120 : hash % (valueBytesMax - valueHeaderBytes))
}

/** Writes the value of a version to the start of `into`; returns its length. */
export function fillValue(into: Uint8Array, key: number, version: number): number {
  const bytes = valueBytesOf(key, version)
  for (let index = 0; index < 4; index++) {
    into[index] = key >>> (8 * index)
    into[index + 4] = version >>> (8 * index)
  }
  let state = mix(key, version)
  const step = (state >>> 8) | 1
  for (let index = valueHeaderBytes; index < bytes; index++) {
    state = (state + step) | 0
    into[index] = state >>> 16
  }
  return bytes
}

/** Returns the version of a value, or -1 if it is not exactly a value of this key. */
export function versionOfValue(u8: Uint8Array, at: number, bytes: number, key: number): number {
  if (bytes < valueHeaderBytes) return -1
  const named = u8[at]! | (u8[at + 1]! << 8) | (u8[at + 2]! << 16) | (u8[at + 3]! << 24)
  const version = u8[at + 4]! | (u8[at + 5]! << 8) | (u8[at + 6]! << 16) | (u8[at + 7]! << 24)
  if (named !== key || version <= 0 || isDeletion(key, version) || bytes !== valueBytesOf(key, version)) return -1
  let state = mix(key, version)
  const step = (state >>> 8) | 1
  for (let index = valueHeaderBytes; index < bytes; index++) {
    state = (state + step) | 0
    if (u8[at + index] !== ((state >>> 16) & 0xff)) return -1
  }
  return version
}
