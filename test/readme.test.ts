/**
 * Checks that README.md, docs/ and src/ARCHITECTURE.md are correct. Links must point to existing
 * targets. Commands, flags, names and tables must match the code. Examples must run, and terminals
 * must print what the pages show. `node docs/scripts/readme.ts` regenerates tables and terminals.
 */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, globSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { test } from 'node:test'
import { limitGroups } from '../deploy/limit-groups.ts'
import {
  commandFlags,
  commandNames,
  generatedSections,
  masked,
  pageWith,
  readPages,
  recordSession,
  reservedErrorCodes,
  sectionOf,
  sessionSteps,
  startCommandOf,
  sunwiseFunction,
  tableRows,
} from '../docs/scripts/readme.ts'
import { readScale, scaleChart } from '../docs/scripts/scale.ts'
import { charts, drawChart } from '../native-free-bench/report/charts.ts'
import { readPublished } from '../native-free-bench/report/published.ts'
import { ErrorTable } from '../src/base/errors.ts'
import { configVariable, resolveSettings, SettingTable } from '../src/cli/settings.ts'
import { StoreBucket } from '../src/client/api/bucket.ts'
import { connect } from '../src/client/connect.ts'
import { secretVariables } from '../src/client/credentials.ts'
import { open } from '../src/index.ts'
import { LocalBucket } from '../src/node/embedded/local-bucket.ts'
import { allMetrics } from '../src/node/monitoring/metrics/metric-table.ts'
import { requestHeadersOf } from '../src/server/http/api-document.ts'
import { problemOf } from '../src/server/http/responses/problem.ts'
import { routes } from '../src/server/http/routes/routes.ts'
import { ServerProcess } from './process/server-process.ts'
import { compatSkip, linkCompatPackages, needsCompatPackages, projectFiles, withSources } from './support/sources.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'

const root = join(import.meta.dirname, '..')
const pages = readPages()
const pageOf = (path: string): string => pages.get(path)!
/** The text of all pages, for checks that do not depend on the page. */
const text = [...pages.values()].join('\n')
const architecture = readFileSync(join(root, 'src', 'ARCHITECTURE.md'), 'utf8')
const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
  scripts: Record<string, string>
  engines: { node: string }
}

/** Returns the contents of all code blocks in a language. */
function blocksOf(page: string, language: string): string[] {
  return [...page.matchAll(new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)\\n\`\`\`$`, 'gm'))].map(([, block]) => block!)
}

/** Returns the anchor that GitHub gives to a heading. */
const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N} _-]/gu, '')
    .replaceAll(' ', '-')

/** Returns the links of a page that point to no existing file or heading. */
function brokenLinks(page: string, path: string): string[] {
  const targets = [...page.matchAll(/\]\(([^)\s]+)\)/g)].map((match) => match[1]!)
  return targets.filter((target) => {
    if (/^https?:/.test(target)) return false
    const [file, anchor] = target.split('#')
    const linked = join(root, dirname(path), file!)
    if (!existsSync(linked)) return true
    if (anchor === undefined) return false
    const headings = (file === '' ? page : readFileSync(linked, 'utf8')).matchAll(/^#+ (.*)$/gm)
    return ![...headings].some(([, heading]) => anchorOf(heading!) === anchor)
  })
}

test('Every link leads to a file and a heading', () => {
  for (const [path, page] of pages) assert.deepEqual(brokenLinks(page, path), [], path)
  const exclude = ['**/node_modules']
  for (const path of globSync(['CHANGELOG.md', '{src,test,native-free-bench}/**/*.md'], { cwd: root, exclude })) {
    assert.deepEqual(brokenLinks(readFileSync(join(root, path), 'utf8'), path), [], path)
  }
  const links = '# One\n[a](#one) [b](#two) [c](README.md) [d](absent.md) [e](README.md#absent)'
  assert.deepEqual(brokenLinks(links, 'page.md'), ['#two', 'absent.md', 'README.md#absent'])
})

test("Every page below docs/ is in its folder's index, and docs/README.md links to those", () => {
  for (const path of pages.keys()) {
    if (!path.startsWith('docs/') || path === 'docs/README.md') continue
    const folder = basename(path) === 'README.md' ? 'docs' : dirname(path)
    assert.ok(pageOf(`${folder}/README.md`).includes(`](${path.slice(folder.length + 1)})`), path)
  }
})

test('The README has at most 1,200 words', () => {
  const words = pageOf('README.md').match(/\S+/g)!.length
  assert.ok(words <= 1200, `README.md has ${words} words`)
})

test('Every guarantee links to a test file', () => {
  for (const path of ['docs/reference/guarantees.md', 'docs/contributing/internal-guarantees.md']) {
    const tables = pageOf(path).match(/^\| guarantee \| tests \|\n(\|.*\n)+/gm)!
    for (const [guarantee, tests] of tables.flatMap(tableRows))
      assert.ok(tests!.includes('](../../test/'), `There is no test for: ${guarantee}`)
  }
})

test('Generated tables match the code', async () => {
  for (const [name, section] of Object.entries(await generatedSections())) {
    assert.equal(
      sectionOf(pageWith(name), name),
      section,
      `Section ${name} is out of date: run node docs/scripts/readme.ts --tables`,
    )
  }
})

test('docs/evidence/scale.svg matches the data that it is drawn from', () => {
  assert.equal(readFileSync(join(root, 'docs', 'evidence', 'scale.svg'), 'utf8'), scaleChart(readScale(root)))
})

test('The table of limits shows the values of the configuration', () => {
  const rows = new Map(
    tableRows(sectionOf(pageWith('limits'), 'limits')).map(([name, value]) => [name!.replaceAll('`', ''), value!]),
  )
  const unit: Record<string, number> = {
    B: 1,
    KiB: 1024,
    MiB: 1024 ** 2,
    GiB: 1024 ** 3,
    ms: 1,
    s: 1e3,
    min: 6e4,
    d: 864e5,
  }
  rows.delete('Limit')
  rows.delete('---')
  const all = Object.values(limitGroups).flatMap((group) => Object.entries(group))
  const limits = new Map(all)
  assert.equal(limits.size, all.length, 'No two groups have a limit of the same name')
  for (const [name, value] of rows) {
    const [amount, word] = value.split(' ')
    const scale = word === undefined ? 1 : unit[word]
    const [part, whole = '1'] = amount!.split('/')
    assert.equal((Number(part) / Number(whole)) * scale!, limits.get(name), name)
  }
  assert.ok(rows.size > 20)
})

for (const [path, page] of pages) {
  if (!page.includes('<!-- session:begin -->')) continue
  const tier = path.startsWith('docs/tutorials/') ? '(slow)' : '(nightly)'
  test(`The terminals of ${path} print what the page shows ${tier}`, async (context) => {
    for (const tool of ['bash', 'curl']) {
      if (spawnSync(tool, ['--version']).error === undefined) continue
      return context.skip(`There is no ${tool} here`)
    }
    const documented = sessionSteps(page)
    assert.ok(documented.length > 1)
    const { readyLine, steps } = await recordSession(page)
    for (const [index, { command, output }] of steps.entries()) {
      assert.equal(masked(output), masked(documented[index]!.output), `$ ${command}`)
    }
    if (!page.includes('<!-- start:begin -->')) return
    const [start] = blocksOf(sectionOf(page, 'start'), 'console')
    assert.equal(masked(start!), masked(`$ ${startCommandOf(page)}\n${readyLine}`))
  })
}

test('masked() hides only the parts of an output that differ between runs', () => {
  const response =
    'ETag: "709c4d337afac087"\nSunwise-Context: AdgDAQBnN7lMrZZO\nContent-Length: 243\nSunwise-Siblings: 2'
  assert.equal(masked(response), 'ETag: ETAG\nSunwise-Context: CONTEXT\nContent-Length: BYTES\nSunwise-Siblings: 2')
  assert.equal(masked('{"expiresAtMs":1795394827620,"value":"Ada"}'), '{"expiresAtMs":TIME,"value":"Ada"}')
  assert.notEqual(masked('HTTP/1.1 204 No Content'), masked('HTTP/1.1 200 OK'))
  assert.notEqual(masked('{"code":"NOT_FOUND"}'), masked('{"code":"CONFLICT"}'))
})

test('masked() keeps whether replicas agree, and whether a shard has done any work', () => {
  const replicas = (...rows: string[]): string => masked(`node  values  etag\n${rows.join('\n')}\n`)
  const [one, other] = ['709c4d337afac087', 'e2dd6b59a975e252']
  const agreeing = replicas(`n1 1 ${one}`, `n2 1 ${one}`)
  assert.equal(agreeing, replicas(`n2 1 ${other}`, `n1 1 ${other}`))
  assert.notEqual(agreeing, replicas(`n1 1 ${one}`, `n2 1 ${other}`))
  assert.notEqual(agreeing, replicas(`n1 1 ${one}`, `n3 1 ${one}`))
  const writes = (...counts: number[]): string =>
    masked(counts.map((count, shard) => `sunwise_shard_writes_total{shard="${shard}"} ${count}\n`).join(''))
  assert.equal(writes(0, 8005), writes(8010, 0))
  assert.notEqual(writes(0, 8005), writes(40, 8005))
})

test('The tutorials need neither a global install nor a recent Node on the PATH', () => {
  for (const [path, whole] of pages) {
    if (!path.startsWith('docs/tutorials/')) continue
    // That section is for applications, and is no step of a tutorial.
    const page = whole.replace(/^### Outside a clone$.*?(?=^## )/ms, '')
    // npm and npx find the clone's own Node, but the shell finds that of the system.
    assert.doesNotMatch(page, /(?<!npx )\bnode \S+\.[jt]s\b/, path)
    assert.doesNotMatch(page, /\bnpm .*(?:-g|--global)\b/, path)
    const [beforeDefinition] = page.split(sunwiseFunction)
    assert.doesNotMatch(beforeDefinition!, /(?<!npm run -s )\bsunwise [a-z]/, path)
  }
})

test('The TypeScript examples of each page compile and print the output that the page shows (nightly)', async (context) => {
  const directory = temporaryDirectory(context)
  await using server = await ServerProcess.start(join(directory, 'server'), {
    flags: ['--shards', '1', '--memory', '96mb'],
  })
  writeFileSync(join(directory, 'package.json'), '{"type":"module"}')
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  const examples = [...pages].flatMap(([path, page], index) => {
    const program = blocksOf(page, 'ts').join('\n')
    const skip = needsCompatPackages(program) && compatSkip
    return program === '' ? [] : [{ path, page, program, skip, folder: join(directory, String(index)) }]
  })
  assert.ok(examples.length > 5)
  for (const { folder, program } of examples) {
    mkdirSync(folder)
    if (needsCompatPackages(program)) linkCompatPackages(folder)
    writeFileSync(join(folder, 'example.ts'), withSources(program, [server.ready.http]))
  }
  const files = examples.filter(({ skip }) => !skip).map(({ folder }) => join(folder, 'example.ts'))
  const flags = ['--ignoreConfig', '--noEmit', '--strict', '--skipLibCheck', '--allowImportingTsExtensions']
  const language = ['--target', 'esnext', '--module', 'nodenext', '--types', 'node']
  const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc')
  const checked = spawnSync(process.execPath, [compiler, ...flags, ...language, ...files], { encoding: 'utf8' })
  assert.equal(checked.stdout, '')
  for (const { path, page, skip, folder } of examples) {
    await context.test(path, { skip }, () => {
      const { stdout, stderr, status } = spawnSync(process.execPath, ['example.ts'], {
        cwd: folder,
        encoding: 'utf8',
        timeout: 240_000,
      })
      assert.deepEqual([status, stderr], [0, ''])
      assert.equal(stdout.trimEnd(), blocksOf(page, 'text').join('\n'))
    })
  }
})

test('The library pages document exactly the methods and properties of a store', async () => {
  await using store = await open({ temporary: true })
  const tables = ['docs/guides/library.md', 'docs/guides/application-cluster.md'].flatMap(
    (path) => pageOf(path).match(/^\|.*$/gm)!,
  )
  const documented = [...tables.join('\n').matchAll(/`store\.(\w+)/g)].map((match) => match[1]!)
  const existing = [StoreBucket, LocalBucket, store.constructor].flatMap((type) =>
    Object.getOwnPropertyNames(type.prototype),
  )
  assert.deepEqual([...new Set(documented)].sort(), existing.filter((name) => name !== 'constructor').sort())
})

/** Returns the options that a call supports, from its error message for an unknown one. */
async function knownOptions(call: (options: never) => unknown): Promise<readonly string[]> {
  const error = await (async () => call({ '': true } as never))().catch((error: Error) => error)
  return /valid names are (.*)/.exec((error as Error).message)![1]!.split(', ')
}

test('The option tables list options of open() and connect() that exist', async () => {
  const optionsIn = (path: string, heading: string): string[] => {
    const [, section] = pageOf(path).split(`\n## ${heading}\n`)
    return tableRows(section!.split('\n## ')[0]!).map(([name]) => name!.replaceAll('`', ''))
  }
  assert.deepEqual(optionsIn('docs/guides/client.md', 'Options of `connect`'), await knownOptions(connect))
  const known = await knownOptions(open)
  const documented = optionsIn('docs/guides/library.md', 'Options of `open`')
  assert.ok(documented.length > 5)
  for (const name of documented) assert.ok(known.includes(name), `open() has no option ${name}`)
})

test('docs/reference/errors.md shows an error as the server sends it', () => {
  const shown = JSON.parse(blocksOf(pageOf('docs/reference/errors.md'), 'json')[0]!)
  const { code, detail, requestId, instance } = shown
  assert.equal(JSON.stringify(shown), JSON.stringify(problemOf({ code, detail, requestId, target: instance })))
})

test('docs/guides/client.md documents every client method that the library does not have', async () => {
  await using store = await open({ temporary: true })
  await using client = connect({ endpoints: ['http://127.0.0.1:9'] })
  const extra = Object.getOwnPropertyNames(Object.getPrototypeOf(client)).filter((name) => !(name in store))
  const page = pageOf('docs/guides/client.md')
  assert.deepEqual(
    extra.filter((name) => !page.includes(`store.${name}`)),
    [],
  )
})

test('The configuration files of docs/reference/configuration.md are valid', () => {
  const blocks = blocksOf(pageOf('docs/reference/configuration.md'), 'json')
  assert.ok(blocks.length > 0)
  for (const block of blocks) {
    const content = JSON.parse(block) as Record<string, unknown>
    const { values } = resolveSettings({ flags: {}, environment: {}, file: { path: 'config.json', content } })
    for (const name of Object.keys(content)) assert.ok(name in values, name)
  }
})

test('Every command, script, flag, variable and metric that the pages name exists', async () => {
  for (const [, script] of text.matchAll(/npm run (?:-s )?([a-z][a-z:]*)/g))
    assert.ok(manifest.scripts[script!], `There is no script ${script}`)
  for (const [, file] of text.matchAll(/\bnode ((?:test|docs|deploy|native-free-bench)\/[\w/.-]+\.ts)/g))
    assert.ok(existsSync(join(root, file!)), `There is no file ${file}`)
  const commands = await commandNames()
  const shell = ['sh', 'console'].flatMap((language) => blocksOf(text, language)).join('\n')
  const called = [...shell.matchAll(/^(?:\$ )?sunwise ([a-z]+)/gm)].map((match) => match[1]!)
  assert.ok(called.length > 20)
  for (const command of called) assert.ok(commands.includes(command), `There is no command ${command}`)
  const programs = [
    'test/suite.ts',
    'test/torture/torture.ts',
    'test/sim/main.ts',
    'test/sim/sweep.ts',
    ...['main', 'tools/compare', 'tools/profile'].map((name) => `native-free-bench/${name}.ts`),
  ]
  const options = programs.map((path) => readFileSync(join(root, path), 'utf8')).join('\n')
  // Flags of docs/scripts/readme.ts, Node, curl, npm, Bun, tar, systemctl, docker, kubectl, helm, aws,
  // esbuild and VitePress.
  const foreign = [
    '--base',
    '--from-file',
    '--from-literal',
    '--set',
    '--reuse-values',
    '--from',
    '--all-containers',
    '--cascade',
    '--expected-size',
    '--table-name',
    '--tables',
    '--data-binary',
    '--cacert',
    '--oauth2-bearer',
    '--omit',
    '--install-links',
    '--allow-git',
    '--trust',
    '--sbom-format',
    '--ignore-scripts',
    '--strip-components',
    '--now',
    '--for',
    '--wait',
    '--experimental-vm-modules',
    '--require',
    '--test',
    '--import',
    '--loader',
    '--inspect',
    '--enable-source-maps',
    '--cpu-prof',
    '--cpu-prof-dir',
    '--bundle',
    '--platform',
    '--format',
    '--external',
    '--outfile',
  ]
  const flags = new Set([...(await commandFlags()).values()].flatMap((own) => [...own]))
  for (const [flag] of text.matchAll(/(?<![\w-])--[a-z][a-z0-9-]+/g)) {
    const declared = new RegExp(
      `\\b${flag.slice(2)}'?: \\{|[oO]ption\\('${flag}[ ']|const names = \\[.*'${flag.slice(2)}'`,
    )
    const isKnown = flags.has(flag) || foreign.includes(flag) || declared.test(options)
    assert.ok(isKnown, `There is no flag ${flag}`)
  }
  const variables = [
    ...Object.values(SettingTable).map(({ env }) => env),
    configVariable,
    ...secretVariables,
    'SUNWISE_TEST_SEED',
    'SUNWISE_TEST_SCALE',
    'SUNWISE_TEST_BACKUP_MB',
    'SUNWISE_TEST_BACKUP_KEYS',
    'SUNWISE_TEST_PARTITION_MB',
    'SUNWISE_TEST_OUTAGE_SECONDS',
    'SUNWISE_TEST_REDIS_SUITE',
    'SUNWISE_TEST_KUBERNETES',
    'SUNWISE_TEST_HELM_VALUES',
  ]
  for (const [variable] of text.matchAll(/SUNWISE_[A-Z_]+/g)) assert.ok(variables.includes(variable), variable)
  for (const [metric] of text.matchAll(/\bsunwise_[a-z_]+/g)) {
    // The reader's own backup job writes this one.
    if (metric === 'sunwise_backup_success_timestamp_seconds') continue
    assert.ok(
      allMetrics.some(({ name }) => name === metric),
      `There is no metric ${metric}`,
    )
  }
  for (const [, path] of text.matchAll(/\bnode ([\w./-]+\/[\w-]+\.ts)/g)) {
    assert.ok(existsSync(join(root, path!)), `There is no ${path}`)
  }
})

test('Every documented command line uses only flags of its command', async () => {
  const flags = await commandFlags()
  const shell = ['sh', 'console'].flatMap((language) => blocksOf(text, language)).join('\n')
  const inBlocks = shell.replaceAll(/\\\n/g, ' ').matchAll(/^(?:\$ )?(?:\w+=\S* )*sunwise ([a-z].*)$/gm)
  const inProse = text.replaceAll(/^```[\s\S]*?^```/gm, '').matchAll(/`sunwise ([a-z][^`]*)`/g)
  const lines = [...inBlocks, ...inProse].map((match) => match[1]!.split(/[|;#]/)[0]!.trim())
  assert.ok(lines.length > 60)
  for (const line of lines) {
    const words = line.split(/\s+/)
    const known = flags.get(words.slice(0, 2).join(' ')) ?? flags.get(words[0]!)
    for (const word of words) assert.ok(!word.startsWith('--') || known?.has(word), `${word} in: sunwise ${line}`)
  }
})

test('Every documented error code and header exists, and no prose mentions reserved codes', () => {
  const fields = routes.flatMap((route) => [
    ...requestHeadersOf(route),
    ...Object.values(route.responses).flatMap((response) => response.headers ?? []),
  ])
  const known = [...fields, 'Sunwise-Request-Id']
  for (const [field] of text.matchAll(/\bSunwise-[A-Z][A-Za-z-]+/g)) assert.ok(known.includes(field), field)
  // Some Redis commands look like codes.
  const prose = text
    .replace(sectionOf(pageWith('errors'), 'errors'), '')
    .replace(pageOf('docs/reference/redis-commands.md'), '')
  const reserved: readonly string[] = reservedErrorCodes()
  for (const [, code] of prose.matchAll(/`([A-Z]+_[A-Z_]+)`/g)) {
    if (code!.startsWith('SUNWISE_') || code!.startsWith('NODE_')) continue
    assert.ok(Object.hasOwn(ErrorTable, code!), `There is no code ${code}`)
    assert.ok(!reserved.includes(code!), `${code} is only reserved`)
  }
})

test('The README states the required Node version and the default HTTP address', () => {
  const [oldest] = /[\d.]+/.exec(manifest.engines.node)!
  assert.ok(pageOf('README.md').includes(`Node ${oldest}`))
  assert.ok(pageOf('README.md').includes(`http://${SettingTable.http.fallback}`))
})

test('Each chart of the benchmarks matches the data that it is drawn from, and exists only with it', () => {
  for (const chart of charts) {
    const path = join(root, chart.path)
    assert.equal(existsSync(path) ? readFileSync(path, 'utf8') : undefined, drawChart(chart, readPublished()))
  }
})

test('Every ratio of the benchmarks is the quotient of the two figures beside it', () => {
  const figureOf = (cell: string): number => Number.parseFloat(cell.split(': ').at(-1)!.replaceAll(',', ''))
  const rows = tableRows(sectionOf(pageOf('docs/reference/benchmarks.md'), 'bench-results'))
  const compared = rows.filter((cells) => /fast|slower/.test(cells[3]!))
  assert.ok(compared.length >= 15)
  for (const [work, ours, theirs, verdict, spread] of compared) {
    const quotient = (figureOf(ours!) / figureOf(theirs!)) ** (ours!.endsWith('per second') ? 1 : -1)
    const factor = Math.max(quotient, 1 / quotient)
    // The spread is rounded to a whole percent.
    if (verdict === 'about as fast') assert.ok(factor <= 1 + Math.max(10, figureOf(spread!) + 0.5) / 100, work)
    else assert.equal(verdict, `${Number(factor.toPrecision(2))} times ${quotient > 1 ? 'as fast' : 'slower'}`, work)
  }
})

test('The README links each mechanism to its design page and to its code', () => {
  const rows = tableRows(pageOf('README.md').split('\n## How it works\n')[1]!.split('\n## ')[0]!)
  assert.equal(rows.length, 8)
  for (const [mechanism, , code] of rows) {
    assert.match(mechanism!, /\]\(docs\/design\/[\w-]+\.md#/)
    assert.match(code!, /\]\(src\//)
  }
})

test('Every folder of src/ has a README, to which ARCHITECTURE.md links', () => {
  const folders = readdirSync(join(root, 'src'), { withFileTypes: true }).filter((entry) => entry.isDirectory())
  assert.ok(folders.length > 5)
  for (const { name } of folders) assert.ok(architecture.includes(`](${name}/README.md)`), name)
})

/**
 * Returns the paths of source files and folders in a text that lead nowhere. A path may start in
 * `folder`, in any folder above it, in src/ or in test/. The name of a file alone may be that of
 * any file.
 */
function missingPaths(prose: string, folder: string, fileNames: ReadonlySet<string>): string[] {
  const starts = ['src', 'test', ...folder.split('/').map((_, depth, names) => join(...names.slice(0, depth + 1))), '']
  // Builds and test runs create the three folders that are left out.
  const paths =
    prose.match(/(?<![\w./*<>-])[\w./-]*\w\.tsx?\b|(?<=`)(?!dist|types|test-results)[a-z][a-z/-]*\/(?=`)/g) ?? []
  return paths.filter((path) => !fileNames.has(path) && !starts.some((start) => existsSync(join(root, start, path))))
}

test('Every path in a comment, in a page of src/ and in CONTRIBUTING.md exists', () => {
  const sources = projectFiles('{src,test,deploy,docs,native-free-bench}/**/*.{ts,tsx}')
  const fileNames = new Set(sources.map((path) => basename(path)))
  const missing = [...sources, ...projectFiles('src/**/*.md'), 'CONTRIBUTING.md'].flatMap((path) => {
    const text = readFileSync(join(root, path), 'utf8')
    const prose = path.endsWith('.md') ? text : (text.match(/^ *(\/\/|\/?\*).*$/gm) ?? []).join('\n')
    return missingPaths(prose, dirname(path), fileNames).map((each) => `${path}: ${each}`)
  })
  assert.deepEqual(missing, [])
  const sample = 'See ../quorum.ts, os/clock.ts, shard.ts, `repair/`, shard/shard.ts, absent.ts and `absent/`.'
  assert.deepEqual(missingPaths(sample, 'src/cluster/bulk', fileNames), ['shard/shard.ts', 'absent.ts', 'absent/'])
})
