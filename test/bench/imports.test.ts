/** Neither the files nor the folders of the benchmark suite import each other in circles. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'

type Import = { readonly from: string; readonly to: string }

const root = join(import.meta.dirname, '../../native-free-bench')
const imports = globSync('**/*.ts', { cwd: root }).flatMap((from): Import[] => {
  const matches = readFileSync(join(root, from), 'utf8').matchAll(/(?:from |import |import\()'(\.[^']+)'/g)
  return [...matches].map((match) => ({ from, to: join(dirname(from), match[1]!) }))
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
