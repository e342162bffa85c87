/**
 * Checks the layers of the source code (src/ARCHITECTURE.md). A file imports only from its own
 * layer and lower ones. Neither files nor folders import each other in circles. Below `server/`
 * there is no clock, timer, randomness, promise or `node:` import. Otherwise the simulator would
 * not be deterministic.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join, normalize, relative } from 'node:path'
import { test } from 'node:test'

const root = join(import.meta.dirname, '..', 'src')
const files = (readdirSync(root, { recursive: true }) as string[]).filter((name) => /\.tsx?$/.test(name)).sort()

/** The layers from low to high, and what each may import. Higher layers may import anything. */
const mayImport: Record<string, readonly string[]> = {
  base: ['base'],
  'env.ts': ['base'],
  'config.ts': ['base'],
  versions: ['base', 'config.ts', 'versions'],
  storage: ['base', 'versions', 'env.ts', 'config.ts', 'storage'],
  cluster: ['base', 'versions', 'env.ts', 'config.ts', 'cluster'],
  redis: ['base', 'versions', 'config.ts', 'cluster', 'redis'],
  shard: ['base', 'versions', 'env.ts', 'config.ts', 'storage', 'cluster', 'shard'],
  replication: ['base', 'versions', 'env.ts', 'config.ts', 'storage', 'cluster', 'shard', 'replication'],
  'replication/member.ts': ['base', 'versions', 'env.ts', 'config.ts', 'storage', 'cluster', 'shard', 'replication', 'replication/member.ts'],
  server: ['base', 'versions', 'env.ts', 'config.ts', 'storage', 'cluster', 'redis', 'shard', 'replication', 'server'],
}
/** Packages without clock, randomness or I/O, which every layer may import. */
const purePackages = ['valibot', '@msgpack/msgpack']
const top = (path: string): string => path.split('/')[0] ?? path
const isPure = (path: string): boolean => top(path) in mayImport && top(path) !== 'server'

/** Comments and string contents removed, so that words in prose do not count. */
function codeOf(text: string): string {
  return text
    .replace(/\/\*[\s\S]*?\*\//g, '')
    .replace(/(^|[^:'"`])\/\/.*$/gm, '$1')
    .replace(/'(?:[^'\\\n]|\\.)*'/g, "''")
}

/** Returns what a file imports, except pure packages. */
function importsOf(path: string): string[] {
  const text = readFileSync(join(root, path), 'utf8')
  return [...text.matchAll(/(?:import|export)\s[^'"]*?from\s+'([^']+)'|import\s+'([^']+)'|import\(\s*'([^']+)'\s*\)/g)]
    .map((match) => match[1] ?? match[2] ?? match[3] ?? '')
    .filter((target) => !purePackages.includes(target))
}

test('Layers: every import is from the same layer or a lower one', () => {
  assert.ok(files.length > 5)
  const wrong: string[] = []
  for (const file of files) {
    const allowed = mayImport[top(file)]
    if (allowed === undefined) continue
    for (const target of importsOf(file)) {
      const isAllowed = target.startsWith('.') ? allowed.includes(top(join(dirname(file), target))) : !isPure(file)
      if (!isAllowed) wrong.push(`${file} imports ${target}`)
    }
  }
  assert.deepEqual(wrong, [])
})

test('Layers: files do not import each other in circles', () => {
  const visiting: string[] = []
  const done = new Set<string>()
  const visit = (file: string): void => {
    if (done.has(file)) return
    assert.ok(!visiting.includes(file), `Import cycle: ${[...visiting, file].join(' -> ')}`)
    visiting.push(file)
    for (const target of importsOf(file)) {
      if (target.startsWith('.')) visit(normalize(join(dirname(file), target)))
    }
    visiting.pop()
    done.add(file)
  }
  for (const file of files) visit(file)
})

test('Layers: the subfolders of a folder do not import each other in circles', () => {
  /** The folder, as in `storage/log`. Undefined for files directly in the folder. */
  const folderOf = (path: string): string | undefined => path.match(/^[^/]+\/[^/]+(?=\/)/)?.[0]
  const uses = new Map<string, Set<string>>()
  for (const file of files) {
    const folder = folderOf(file)
    if (folder === undefined) continue
    const targets = importsOf(file).map((target) => folderOf(normalize(join(dirname(file), target))))
    const others = targets.filter((other) => other !== undefined && other !== folder && top(other) === top(folder))
    uses.set(folder, new Set([...(uses.get(folder) ?? []), ...(others as string[])]))
  }
  assert.ok(uses.get('storage/tables')?.has('storage/log'))
  const visit = (folder: string, path: readonly string[]): void => {
    assert.ok(!path.includes(folder), `Import cycle of folders: ${[...path, folder].join(' -> ')}`)
    for (const other of uses.get(folder) ?? []) visit(other, [...path, folder])
  }
  for (const folder of uses.keys()) visit(folder, [])
})

test('Layers: no clock, timer, randomness or promise below server/', () => {
  const banned: [RegExp, string][] = [
    [/\bDate\b/, 'the wall clock'],
    [/\bperformance\b/, 'the monotonic clock'],
    [/\bMath\.random\b/, 'randomness'],
    [/\bcrypto\b/, 'randomness'],
    [/\bset(Timeout|Interval|Immediate)\b/, 'a timer'],
    [/\bqueueMicrotask\b|\bnextTick\b/, 'a microtask'],
    [/\bPromise\b|\bawait\b|\basync\b/, 'a promise'],
    [/\bprocess\b/, 'the process'],
    [/\bBuffer\b/, 'Buffer, which stays in host/'],
    [/\bconsole\b/, 'the console'],
    [/\bAtomics\.wait(Async)?\b/, 'blocking'],
  ]
  const wrong: string[] = []
  for (const file of files.filter(isPure)) {
    const code = codeOf(readFileSync(join(root, file), 'utf8'))
    for (const [pattern, what] of banned) if (pattern.test(code)) wrong.push(`${file} uses ${what}`)
  }
  assert.deepEqual(wrong, [])
})

test('Layers: only server/, host/ and entry files import node: modules and packages', () => {
  const entries = ['index.ts', 'main.ts', 'adapters', 'cli', 'client', 'console', 'host', 'server']
  const wrong = files
    .filter((file) => !entries.includes(top(file)))
    .flatMap((file) =>
      importsOf(file)
        .filter((target) => !target.startsWith('.'))
        .map((target) => `${file}: ${target}`),
    )
  assert.deepEqual(wrong, [])
})

test('Layers: adapters use only the public interface of a store, and no package', () => {
  const allowed = /^(node:|\.\/|\.\.\/(api\/store|base\/errors|base\/option-validator|config)\.ts$)/
  const adapters = files.filter((file) => top(file) === 'adapters')
  assert.ok(adapters.length > 5)
  for (const file of adapters) for (const target of importsOf(file)) assert.match(target, allowed, file)
})

test('Layers: no catch-all files, barrels or default exports', () => {
  for (const file of files) {
    assert.doesNotMatch(relative('.', file), /(^|\/)(utils?|helpers?|common|types|constants)\.ts$/)
    const text = codeOf(readFileSync(join(root, file), 'utf8'))
    assert.doesNotMatch(text, /export default|export \* from/, file)
  }
})
