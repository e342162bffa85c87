/** Single functions of the hot paths. Their times help to explain the results of the other cases. */
import type { Case } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import type { HotPath } from '../systems/micro.ts'

/** So few that all data is in the CPU's caches. */
export const microKeys = 1000

const descriptions: Readonly<Record<HotPath, readonly [title: string, setup: string]>> = {
  ring: ['Ring buffer: send and receive', 'A message of 160 B. One thread has both ends.'],
  hashTable: ['Hash table: find a key', 'Hashes the key, and compares it with its record.'],
  bloomFilter: ['Bloom filter: test a key', 'Hashes the key. It is present, so all probes run.'],
  checksum: ['Checksum of a block', 'CRC-32 of 4 KiB.'],
  tableCache: ['Table: read a cached key', 'Tests the filter, and reads no file.'],
  tableFile: ['Table: read from the file', 'Reads a block from the page cache, verifies it and searches it.'],
  tableZstd: ['Table: read from a compressed file', 'Also decompresses the block, whose values are all equal.'],
  mergeNewer: ['Versions: merge a newer write', 'One version replaces the other.'],
  mergeSiblings: ['Versions: merge concurrent writes', 'Both versions stay, as siblings.'],
  record: ['Record: encode and decode', 'One version.'],
  context: ['Context: sign and verify', 'One actor. Includes the encoding and the decoding.'],
}

export const microCases: readonly Case[] = Object.entries(descriptions).map(([path, [title, setup]]) => ({
  name: `micro-${path.replace(/[A-Z]/g, '-$&').toLowerCase()}`,
  title,
  setup,
  unit: 'ns/op',
  estimatedSeconds: 3,
  sunwise: ({ directory, roundMs }) =>
    inChild('micro', 'built', { path: path as HotPath, directory, keys: microKeys, roundMs: roundMs / 2 }),
  baselines: [],
}))
