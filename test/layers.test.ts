/**
 * Checks the layers of the source code (src/ARCHITECTURE.md). A file imports only from its own
 * layer and lower ones. Neither files nor folders import each other in circles. The core has no
 * clock, timer, randomness, promise or `node:` import. Otherwise the simulator would not be
 * deterministic.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join, normalize, relative } from 'node:path'
import { test } from 'node:test'

const root = join(import.meta.dirname, '..', 'src')
const files = (readdirSync(root, { recursive: true }) as string[]).filter((name) => /\.tsx?$/.test(name)).sort()

const basics = ['base', 'env.ts', 'config.ts']
/** The layers of the deterministic core from low to high, and the other layers that each may import. */
const coreMayImport: Record<string, readonly string[]> = {
  base: [],
  'env.ts': ['base'],
  'config.ts': ['base'],
  notifications: basics,
  versions: ['base', 'config.ts'],
  cluster: [...basics, 'versions'],
  storage: [...basics, 'notifications', 'versions'],
  frames: [...basics, 'versions', 'cluster', 'storage'],
  redis: ['base', 'config.ts', 'versions', 'cluster'],
  shard: [...basics, 'notifications', 'versions', 'cluster', 'storage', 'frames'],
  replication: [...basics, 'notifications', 'versions', 'cluster', 'storage', 'frames', 'redis', 'shard'],
  buckets: [...basics, 'versions', 'cluster', 'storage', 'frames', 'redis', 'shard', 'replication'],
  'member.ts': [...basics, 'cluster', 'storage', 'frames', 'replication', 'buckets'],
  life: [...basics, 'cluster', 'frames', 'replication', 'member.ts'],
}
const core = Object.keys(coreMayImport)
/** All layers from low to high. Every file and folder directly in src/ needs a row. */
const mayImport: Record<string, readonly string[]> = {
  ...coreMayImport,
  os: [...basics, 'storage'],
  transport: [...basics, 'cluster', 'replication', 'os'],
  api: [...basics, 'versions', 'cluster', 'replication', 'os'],
  server: [...core, 'os', 'api'],
  threads: [...core, 'os', 'server'],
  'data-directory': [...core, 'os', 'threads'],
  monitoring: [...core, 'os', 'transport', 'server'],
  node: [...core, 'os', 'transport', 'server', 'threads', 'data-directory', 'monitoring'],
  client: [...basics, 'versions', 'cluster', 'replication', 'os', 'api'],
  embedded: [...core, 'os', 'transport', 'api', 'server', 'threads', 'data-directory', 'monitoring', 'node'],
  'index.ts': [...core, 'os', 'api', 'data-directory', 'node', 'embedded'],
  adapters: ['base', 'config.ts', 'os', 'api'],
  console: ['base', 'config.ts', 'cluster'],
  cli: [...core, 'os', 'transport', 'api', 'server', 'threads', 'data-directory', 'monitoring', 'node', 'client'],
  'main.ts': ['os', 'cli'],
}
const layers = Object.keys(mayImport)
/** Packages without clock, randomness or I/O, which every layer may import. */
const purePackages = ['valibot', '@msgpack/msgpack']
const top = (path: string): string => path.split('/')[0] ?? path
const isPure = (path: string): boolean => core.includes(top(path))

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

test('Layers: every entry of src/ has a row, which names only lower layers', () => {
  assert.deepEqual(new Set(files.map(top)), new Set(layers))
  for (const [index, layer] of layers.entries()) {
    const lower = layers.slice(0, index)
    for (const other of mayImport[layer]!) assert.ok(lower.includes(other), `${other} is not below ${layer}`)
  }
})

test('Layers: the drawing in ARCHITECTURE.md shows all layers in their order', () => {
  const drawing = readFileSync(join(root, 'ARCHITECTURE.md'), 'utf8').split('```')[1]!
  const drawn = [...drawing.matchAll(/^\| +([\w.-]+)/gm)].map(([, name]) => name)
  assert.deepEqual(drawn, layers.toReversed())
})

test('Layers: every import is from the same layer or a lower one', () => {
  assert.ok(files.length > 5)
  const wrong: string[] = []
  for (const file of files) {
    const allowed = [top(file), ...(mayImport[top(file)] ?? [])]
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

test('Layers: replication/ and shard/ do not ask for the kind of a bucket', () => {
  const asks = /(?<!ResponseFlag|this)\.(consistency|conflict)\b|\b(consistency|conflict)(, \w+)* \}|\bforKind\b/
  const askers = files.filter((file) => asks.test(codeOf(readFileSync(join(root, file), 'utf8'))))
  assert.ok(askers.includes('buckets/kind.ts'))
  assert.deepEqual(
    askers.filter((file) => ['replication', 'shard'].includes(top(file))),
    [],
  )
})

test('Layers: each kind of bucket has the same entry points, and the available kind needs no other', () => {
  for (const kind of ['available', 'merging', 'strong'])
    for (const name of ['request', 'coordinator', 'apply']) assert.ok(files.includes(`buckets/${kind}/${name}.ts`))
  for (const file of files.filter((each) => each.startsWith('buckets/available/')))
    for (const target of importsOf(file)) assert.doesNotMatch(target, /^\.\.\/(merging|strong)\//, file)
})

test('Layers: the files that explain a degraded write are few, and mention neither leaders nor edits', () => {
  const section = readFileSync(join(root, 'ARCHITECTURE.md'), 'utf8').split('## One write')[1]!.split('\n#')[0]!
  const named = new Set([...section.matchAll(/`([\w/-]+\.ts)/g)].map(([, file]) => file!))
  assert.ok(named.size > 5 && named.size <= 12, [...named].join())
  for (const file of named) assert.doesNotMatch(readFileSync(join(root, file), 'utf8'), /leader|(?<!cr)edit/i, file)
})

/** The files that define a format. Most say so by their name or folder. */
const formatName = /^(base|frames)\/|\/format\/|-(format|codec|messages)\.ts$/
const otherFormatFiles = [
  'cli/backup/backup-frame-reader.ts',
  'os/catalog-file.ts',
  'redis/command-sequence.ts',
  'replication/cursor.ts',
  'replication/receipts.ts',
  'replication/replica/peer-network.ts',
  'server/load/record-ring.ts',
  'storage/log/log-control.ts',
  'storage/log/log-group.ts',
  'storage/page-entries.ts',
  'storage/portable-record.ts',
  'storage/record.ts',
  'storage/record-cursor.ts',
  'storage/record-versions.ts',
  'storage/tables/reads/table-view.ts',
  'storage/tables/table-catalog.ts',
  'transport/frame.ts',
  'transport/message-reader.ts',
  'transport/send-queue.ts',
  'versions/context.ts',
  'versions/counter.ts',
  'versions/dot-bounds.ts',
  'versions/stability.ts',
  'versions/strong/key-metadata.ts',
]
/** These read bytes that have no layout: those of a key, and random ones. */
const plainByteReaders = ['notifications/topic-table.ts', 'data-directory/data-directory.ts']
/** Ways to reach a field by its position. */
const fieldAccess = [
  /\b(u8|i32)\[[^\]]* \+ \d+\]/,
  /\b(u(16|32|64)At|putU(16|32|64)|twoWordsAt|putTwoWords)\(/,
  /\b[A-Z]\w+At\.[a-z]/,
  /\bbodyStart [-+] /,
  /\.readU?Int\w+\([1-9]/,
]
/** Storage manages memory in words, so only the other layers must do without these. */
const rawAccess = [
  /\bi32\[|\bu8\[(\d+|at|\w*[sS]tart)\b/,
  /(\bat|[sS]tart|[bB]ytes|length|\)) (>>>?|<<) 2\b/,
  /\b(record|request|response)HeaderBytes [-+] |[-+] (record|request|response)HeaderBytes/,
  /\b(message|payload|response|row)(\[\d|\??\.subarray\([1-9])/,
]

function linesWithOffsets(file: string, text: string): string[] {
  const patterns = top(file) === 'storage' ? fieldAccess : [...fieldAccess, ...rawAccess]
  const anyOf = new RegExp(patterns.map(({ source }) => source).join('|'))
  return codeOf(text)
    .split('\n')
    .filter((line) => anyOf.test(line))
    .map((line) => `${file}: ${line.trim()}`)
}

test('Layers: only the file of a format knows its offsets (slow)', () => {
  const offsetsIn = (file: string): string[] => linesWithOffsets(file, readFileSync(join(root, file), 'utf8'))
  const listed = [...otherFormatFiles, ...plainByteReaders]
  const others = files.filter((file) => !formatName.test(file) && !listed.includes(file))
  assert.deepEqual(others.flatMap(offsetsIn), [])
  assert.deepEqual(
    listed.filter((file) => offsetsIn(file).length === 0),
    [],
    'These need no entry',
  )
})

test('Layers: the search for offsets finds each kind of them, but no named function', () => {
  const offsets = [
    'u8[field + 9]',
    'u32At(bytes, 1)',
    'at + MutationAt.kind',
    'frame.bodyStart + 8',
    'head.readUInt32LE(1)',
    'frame.i32[word]',
    'u8[start]',
    'start >>> 2',
    'at + recordHeaderBytes',
    'message.subarray(1)',
  ]
  for (const line of offsets) assert.equal(linesWithOffsets('shard/shard.ts', line).length, 1, line)
  assert.deepEqual(linesWithOffsets('shard/shard.ts', 'isSuccessAt(frame.u8, frame.bodyStart) // u8[0]'), [])
})

test('Layers: no clock, timer, randomness or promise in the core', () => {
  const banned: [RegExp, string][] = [
    [/\bDate\b/, 'the wall clock'],
    [/\bperformance\b/, 'the monotonic clock'],
    [/\bMath\.random\b/, 'randomness'],
    [/\bcrypto\b/, 'randomness'],
    [/\bset(Timeout|Interval|Immediate)\b/, 'a timer'],
    [/\bqueueMicrotask\b|\bnextTick\b/, 'a microtask'],
    [/\bPromise\b|\bawait\b|\basync\b/, 'a promise'],
    [/\bprocess\b/, 'the process'],
    [/\bBuffer\b/, 'Buffer, which only Node has'],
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

test('Layers: api/ imports no package, and no module of Node that does I/O', () => {
  for (const file of files.filter((each) => top(each) === 'api'))
    for (const target of importsOf(file))
      assert.match(target, /^(\.(?!\.\/os\/(?!real-time))|node:(buffer|async_hooks|diagnostics_channel)$)/, file)
})

test('Layers: code on the thread of an application takes clocks and timers from os/real-time.ts', () => {
  const onThatThread =
    /^(api\/|client\/|embedded\/(?!embedded-node)|adapters\/lock|os\/(clock|disk\/read-scheduler)|threads\/(thread-(loop|links|runtime|calls)|request-link)|server\/client-counters)/
  const globals = /(?<![.\w#])((set|clear)(Timeout|Interval|Immediate)|queueMicrotask|performance|Date|hrtime)\b/g
  const checked = files.filter((file) => onThatThread.test(file))
  assert.ok(checked.includes('client/http-sender.ts') && checked.includes('os/disk/read-scheduler.ts'))
  const wrong = checked.flatMap((file) => {
    const text = readFileSync(join(root, file), 'utf8')
    const imported = /import \{([^}]*)\} from '[./a-z]*real-time\.ts'/.exec(text)?.[1]?.split(/\W+/) ?? []
    const used = [...(codeOf(text).match(globals) ?? []), ...(text.match(/node:timers|process\.nextTick/g) ?? [])]
    return used.filter((name) => !imported.includes(name)).map((name) => `${file} uses ${name}`)
  })
  assert.deepEqual(wrong, [])
})

test('Layers: adapters use only the public interface of a store, and no package', () => {
  const allowed =
    /^(node:|\.\/|\.\.\/(api\/(store|back-pressure\/own-queues)|base\/errors|base\/option-validator|os\/real-time|config)\.ts$)/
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

test('Layers: no two exported types share a name', () => {
  const declaration = /^export (?:abstract )?(?:type|interface|class) (\w+)/gm
  const fileOfName = new Map<string, string>()
  const wrong: string[] = []
  for (const file of files) {
    for (const [, name] of readFileSync(join(root, file), 'utf8').matchAll(declaration)) {
      const other = fileOfName.get(name!) ?? file
      if (other !== file) wrong.push(`${other} and ${file} both export ${name}`)
      fileOfName.set(name!, file)
    }
  }
  assert.ok(fileOfName.has('VersionSet'))
  assert.deepEqual(wrong, [])
})
