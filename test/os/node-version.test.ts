/** test/package/package.test.ts runs the package on real versions of Node, in and out of the range. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { isSupportedNode, nodeRange } from '../../src/os/node-version.ts'

const textOf = (path: string): string => readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8')
const manifest = JSON.parse(textOf('package.json'))
const [, major, minor] = /(\d+)\.(\d+)\.\d+/.exec(nodeRange)!

/** `npm run check` fails if the compiler's `lib` has one of these. The oldest Node lacks them. */
export type MissingInOldestNode = [
  // @ts-expect-error
  Uint8Array['toBase64'],
  // @ts-expect-error
  Map<string, string>['getOrInsert'],
  // @ts-expect-error
  Date['toTemporalInstant'],
]

test('Only versions of Node with the security fixes of March 2026 are supported', () => {
  const supported = ['24.14.1', '24.14.10', '24.15.0', '24.100.0', '25.8.2', '25.9.0', '26.0.0', '27.0.0-nightly20']
  const others = ['8.17.0', '20.20.2', '22.22.2', '23.15.9', '24.9.9', '24.14.0', '25.0.0', '25.7.9', '25.8.1']
  assert.deepEqual([...supported, ...others].filter(isSupportedNode), supported)
})

test('`engines` has the range of the check', () => {
  assert.equal(manifest.engines.node, nodeRange)
})

test('The types of Node are not newer than the oldest Node', () => {
  const [typesMajor, typesMinor] = manifest.devDependencies['@types/node'].split('.')
  assert.equal(typesMajor, major)
  assert.ok(Number(typesMinor) <= Number(minor))
})
