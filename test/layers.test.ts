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

/** The entries of src/ from low to high. A file imports only from its own entry and lower ones. */
const core = ['base', 'env.ts', 'config.ts', 'model', 'engine', 'cluster', 'buckets', 'member']
const layers = [...core, 'os', 'client', 'server', 'threads', 'node', 'index.ts', 'console', 'cli', 'main.ts']

const basics = ['base', 'env.ts', 'config.ts']
const gossipAndTopology = [
  ...['membership', 'time', 'topology'],
  ...['admin-requests.ts', 'cluster-version.ts', 'load.ts', 'member-events.ts', 'status.ts'],
].map((name) => `cluster/${name}`)
const documents = ['cluster/documents.ts', 'cluster/metadata-documents.ts']
const belowNode = [...core, 'os', 'server', 'threads']
const partsOfNode = ['node/transport', 'node/data-directory', 'node/monitoring']
/**
 * Stricter rules for some files and folders: all that each may import, apart from itself. The
 * longest matching path decides.
 */
const mayImportOnly: Record<string, readonly string[]> = {
  'model/versions': ['base', 'config.ts'],
  'model/redis': ['base', 'config.ts', 'model/versions', 'model/names.ts'],
  'engine/notifications': basics,
  'engine/storage': [...basics, 'model/versions', 'engine/notifications'],
  'engine/frames': [...basics, 'model/versions', 'model/slots.ts', 'engine/storage'],
  'engine/shard': [...basics, 'model/versions', 'model/slots.ts', 'engine'],
  ...Object.fromEntries(gossipAndTopology.map((path) => [path, [...basics, 'model', ...gossipAndTopology]])),
  os: [...basics, 'engine/storage'],
  client: [...basics, 'model', 'cluster/admin-requests.ts', ...documents, 'os', 'client/api'],
  'client/api': [...basics, 'model', 'os'],
  'client/adapters': ['base', 'config.ts', 'os', 'client/api'],
  server: [...core, 'os'],
  threads: [...core, 'os', 'server', 'threads/ring'],
  'threads/ring': ['base'],
  node: [...belowNode, ...partsOfNode],
  'node/transport': [...basics, 'model', 'cluster', 'os'],
  'node/data-directory': [...core, 'os', 'threads'],
  'node/monitoring': [...core, 'os', 'server', 'node/transport'],
  'node/embedded': [...belowNode, 'client/api', 'node'],
  'index.ts': [...core, 'os', 'client/api', 'node'],
  console: ['base', 'config.ts', 'model/names.ts', 'cluster/status.ts', 'cluster/load.ts', ...documents],
  'main.ts': ['os', 'cli'],
}
/** Packages without clock, randomness or I/O, which every layer may import. */
const purePackages = ['valibot', '@msgpack/msgpack']
const top = (path: string): string => path.split('/')[0] ?? path
const isIn = (path: string, part: string): boolean => path === part || path.startsWith(`${part}/`)
/** The ring buffers are as deterministic as the core, although only threads use them. */
const isPure = (path: string): boolean => core.includes(top(path)) || isIn(path, 'threads/ring')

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

function mayImport(file: string, target: string): boolean {
  if (layers.indexOf(top(target)) > layers.indexOf(top(file))) return false
  const partOf = (path: string): string | undefined => Object.keys(mayImportOnly).findLast((part) => isIn(path, part))
  const own = partOf(file)
  return own === undefined || own === partOf(target) || mayImportOnly[own]!.some((part) => isIn(target, part))
}

test('Layers: every entry of src/ is a layer, and every rule names paths that exist', () => {
  assert.deepEqual(new Set(files.map(top)), new Set(layers))
  for (const part of Object.entries(mayImportOnly).flat(2))
    assert.ok(
      files.some((file) => isIn(file, part)),
      part,
    )
})

test('Layers: the drawing in ARCHITECTURE.md shows all layers in their order', () => {
  const blocks = readFileSync(join(root, 'ARCHITECTURE.md'), 'utf8').split('```')
  const drawing = blocks.find((block) => block.includes('+- The deterministic core'))!
  const drawn = [...drawing.matchAll(/^\| +([\w.-]+)/gm)].map(([, name]) => name)
  assert.deepEqual(drawn, layers.toReversed())
})

test('Layers: every import is from the same layer or a lower one', () => {
  assert.ok(files.length > 5)
  const wrong: string[] = []
  for (const file of files) {
    for (const target of importsOf(file)) {
      const isAllowed = target.startsWith('.') ? mayImport(file, join(dirname(file), target)) : !isPure(file)
      if (!isAllowed) wrong.push(`${file} imports ${target}`)
    }
  }
  assert.deepEqual(wrong, [])
})

test('Layers: the rules refuse an import that points up, or that a part does not need', () => {
  assert.ok(mayImport('engine/shard/shard.ts', 'engine/storage/store.ts'))
  assert.ok(!mayImport('engine/storage/store.ts', 'engine/shard/shard.ts'))
  assert.ok(!mayImport('model/requests.ts', 'cluster/quorum.ts'))
  assert.ok(!mayImport('cluster/topology/topology.ts', 'cluster/repair/repair.ts'))
  assert.ok(!mayImport('server/connection.ts', 'client/api/store.ts'))
  assert.ok(!mayImport('node/node.ts', 'node/embedded/embedded-store.ts'))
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
  const uses = new Map<string, Set<string>>()
  for (const file of files) {
    for (const target of importsOf(file).filter((each) => each.startsWith('.'))) {
      const [from, to] = [dirname(file).split('/'), dirname(join(dirname(file), target)).split('/')]
      // The two folders in which the paths part, such as `engine/storage/tables` and `engine/storage/log`.
      const depth = from.findIndex((name, index) => name !== to[index]) + 1
      if (depth < 2 || depth > to.length || depth > (from[0] === 'engine' || from[0] === 'model' ? 3 : 2)) continue
      const [user, used] = [from, to].map((names) => names.slice(0, depth).join('/'))
      uses.set(user!, (uses.get(user!) ?? new Set<string>()).add(used!))
    }
  }
  assert.ok(uses.get('engine/storage/tables')?.has('engine/storage/log'))
  const visit = (folder: string, path: readonly string[]): void => {
    assert.ok(!path.includes(folder), `Import cycle of folders: ${[...path, folder].join(' -> ')}`)
    for (const other of uses.get(folder) ?? []) visit(other, [...path, folder])
  }
  for (const folder of uses.keys()) visit(folder, [])
})

test('Layers: cluster/ and engine/ do not ask for the kind of a bucket', () => {
  const asks = /(?<!ResponseFlag|this)\.(consistency|conflict)\b|\b(consistency|conflict)(, \w+)* \}|\bforKind\b/
  const askers = files.filter((file) => asks.test(codeOf(readFileSync(join(root, file), 'utf8'))))
  assert.ok(askers.includes('buckets/kind.ts'))
  assert.deepEqual(
    askers.filter(
      (file) => ['cluster', 'engine'].includes(top(file)) && !gossipAndTopology.some((part) => isIn(file, part)),
    ),
    [],
  )
})

test('Layers: each kind of bucket has the same entry points, and the available kind needs no other', () => {
  for (const kind of ['available', 'merging', 'strong'])
    for (const name of ['request', 'coordinator', 'apply']) assert.ok(files.includes(`buckets/${kind}/${name}.ts`))
  for (const file of files.filter((each) => each.startsWith('buckets/available/')))
    for (const target of importsOf(file)) assert.doesNotMatch(target, /^\.\.\/(merging|strong)\//, file)
})

/** The files that define a format. Most say so by their name or folder. */
const formatName = /^(base|engine\/frames|threads\/ring)\/|\/format\/|-(format|codec|messages)\.ts$/
const otherFormatFiles = [
  'os/catalog-file.ts',
  'model/redis/command-sequence.ts',
  'cluster/cursor.ts',
  'cluster/receipts.ts',
  'cluster/replica/peer-network.ts',
  'server/load/record-ring.ts',
  'server/load/refusal-ring.ts',
  'engine/storage/log/log-control.ts',
  'engine/storage/log/log-group.ts',
  'engine/storage/page-entries.ts',
  'engine/storage/portable-record.ts',
  'engine/storage/record.ts',
  'engine/storage/record-cursor.ts',
  'engine/storage/record-versions.ts',
  'engine/storage/tables/reads/table-view.ts',
  'engine/storage/tables/table-catalog.ts',
  'node/transport/frame.ts',
  'node/transport/message-reader.ts',
  'node/transport/send-queue.ts',
  'model/versions/context.ts',
  'model/versions/counter.ts',
  'model/versions/dot-bounds.ts',
  'model/versions/stability.ts',
  'model/versions/strong/key-metadata.ts',
]
/** These read bytes that have no layout: those of a key or a text, and random ones. */
const plainByteReaders = [
  'server/http/responses/json-bytes.ts',
  'engine/notifications/topic-table.ts',
  'node/data-directory/data-directory.ts',
]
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
  const patterns = isIn(file, 'engine/storage') ? fieldAccess : [...fieldAccess, ...rawAccess]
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
  for (const line of offsets) assert.equal(linesWithOffsets('engine/shard/shard.ts', line).length, 1, line)
  assert.deepEqual(linesWithOffsets('engine/shard/shard.ts', 'isSuccessAt(frame.u8, frame.bodyStart) // u8[0]'), [])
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

test('Layers: client/api/ imports no package, and no module of Node that does I/O', () => {
  for (const file of files.filter((each) => isIn(each, 'client/api')))
    for (const target of importsOf(file))
      assert.match(target, /^(\.(?![./]*os\/(?!real-time))|node:(buffer|async_hooks|diagnostics_channel)$)/, file)
})

test('Layers: code on the thread of an application takes clocks and timers from os/real-time.ts', () => {
  const onThatThread =
    /^(client\/(?!adapters\/(?!lock))|node\/embedded\/(?!embedded-node)|os\/(clock|disk\/read-scheduler)|threads\/(thread-(loop|links|runtime|calls)|request-link)|server\/client-counters)/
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
    /^(node:|\.\/|(\.\.\/)+(api\/(store|same-store|back-pressure\/own-queues)|base\/errors|base\/option-validator|os\/real-time|config)\.ts$)/
  const adapters = files.filter((file) => isIn(file, 'client/adapters'))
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

type ClassInfo = { file: string; name: string; base: string | undefined; isExported: boolean; members: string[] }

const protectedMember = /^ +protected (?:(?:static|abstract|override|readonly|async|get|set) )*\*?(\w+)/gm

/** Returns the top-level classes of a file, with the protected members that each declares. */
function classesIn(file: string, text: string): ClassInfo[] {
  const declaration = /^(export )?(?:abstract )?class (\w+)([\s\S]*?)\{(?:\}$|$([\s\S]*?)^\})/gm
  return [...text.matchAll(declaration)].map(([, exported, name, head, body = '']) => {
    // Type parameters may have an `extends` too, so remove them from the inside out.
    let plain = head!.replaceAll('=>', '')
    while (/<[^<>]*>/.test(plain)) plain = plain.replace(/<[^<>]*>/, '')
    const members = [...body.matchAll(protectedMember)].map(([, member]) => member!)
    return { file, name: name!, base: /extends\s+(\w+)/.exec(plain)?.[1], isExported: exported !== undefined, members }
  })
}

/** Returns the protected members that a class declares or inherits, each once. */
function protectedMembersOf({ file, base, members }: ClassInfo, classes: readonly ClassInfo[]): Set<string> {
  const named = classes.filter(({ name }) => name === base)
  const parent = named.find((each) => each.file === file) ?? named.find(({ isExported }) => isExported)
  return new Set([...members, ...(parent === undefined ? [] : protectedMembersOf(parent, classes))])
}

test('Layers: no class sees more than 30 protected members, counting those that it inherits', () => {
  const texts = files.map((file) => readFileSync(join(root, file), 'utf8'))
  const classes = files.flatMap((file, at) => classesIn(file, texts[at]!))
  const declared = texts.flatMap((text) => text.match(protectedMember) ?? [])
  assert.equal(classes.flatMap(({ members }) => members).length, declared.length, 'The search must miss no member')
  const counts = classes.map((each) => [each.name, protectedMembersOf(each, classes).size] as const)
  assert.deepEqual(
    counts.filter(([, count]) => count > 30),
    [],
  )
})

test('Layers: the count of protected members follows base classes, and counts an override once', () => {
  const base = 'export abstract class A {\n  protected x = 0\n  protected abstract get y(): number\n}\n'
  const others = [
    'class B<T extends Map<A, A>> extends A {\n  protected override x = 1\n  protected z(): void {}\n  open = 0\n}',
    'class C extends B<never> {}',
    'class D<T extends A> {\n  protected readonly w = 0\n}',
  ]
  const classes = [...classesIn('a.ts', base), ...classesIn('b.ts', others.join('\n'))]
  const seen = classes.map((each) => [...protectedMembersOf(each, classes)].sort().join(''))
  assert.deepEqual(seen, ['xy', 'xyz', 'xyz', 'w'])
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
