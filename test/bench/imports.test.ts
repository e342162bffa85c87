/** The benchmark suite has no circular imports, and does not run Sunwise from its sources. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'

type Import = { readonly from: string; readonly to: string; readonly isTypeOnly?: boolean }

const root = join(import.meta.dirname, '../../native-free-bench')
const imports = globSync('**/*.ts', { cwd: root }).flatMap((from): Import[] => {
  // Node also loads the file of `import { type A }`. Only `import type` is erased.
  const pattern = /(import type [^']+)?(?:from |import |import\(|require\()'(\.[^']+)'/g
  const matches = [...readFileSync(join(root, from), 'utf8').matchAll(pattern)]
  return matches.map(([, type, path]) => ({ from, to: join(dirname(from), path!), isTypeOnly: type !== undefined }))
})

function assertNoCycle(edges: readonly Import[]): void {
  assert.ok(edges.length > 0)
  const unchecked = Map.groupBy(edges, ({ from }) => from)
  const visit = (name: string, path: readonly string[]): void => {
    assert.ok(!path.includes(name), `Import cycle: ${[...path, name].join(' -> ')}`)
    for (const { to } of unchecked.get(name) ?? []) visit(to, [...path, name])
    unchecked.delete(name)
  }
  for (const name of unchecked.keys()) visit(name, [])
}

test('Benchmarks: files do not import each other in circles', () => assertNoCycle(imports))

test('Benchmarks: folders do not import each other in circles', () => {
  const ofFolders = imports.map(({ from, to }) => ({ from: dirname(from), to: dirname(to) }))
  assertNoCycle(ofFolders.filter(({ from, to }) => from !== to))
})

/** The parts of src/ that generate load, read counters and limits, or format results. No case measures them. */
const helpers = [
  ...['base/assert', 'base/bytes', 'base/seeded-random', 'client/response-parser', 'model/slots', 'config'],
  ...[
    'cli/node/peer-links',
    'cli/quantity',
    'cli/text-table',
    'cluster/bulk/rows',
    'node/monitoring/metrics/metric-table',
    'engine/storage/shard-memory',
    'threads/memory-plan',
    'os/run-delay',
  ],
].map((name) => `../src/${name}.ts`)

test('Benchmarks: the library and the client come from the build, not from the sources', () => {
  const ofSources = imports.filter(({ to, isTypeOnly }) => to.startsWith('../src/') && !isTypeOnly)
  // hot-paths.ts calls single functions, which the package does not export. It gets its own build.
  const measured = ofSources.filter(({ from, to }) => from !== 'systems/hot-paths.ts' && !helpers.includes(to))
  assert.ok(ofSources.length > 0)
  assert.deepEqual(measured, [])
})
