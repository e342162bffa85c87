/** V8 must see the constants of the built files as constants (deploy/function-scope.ts). */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { buildLibrary, buildThreads, withLimitsAsEnums } from '../../deploy/build-code.ts'
import { inFunctionScope } from '../../deploy/function-scope.ts'
import { projectFiles } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const root = join(import.meta.dirname, '..', '..')
const installed = temporaryDirectory()
const dist = join(installed, 'dist')

let built: Promise<unknown> | undefined

function build(): Promise<unknown> {
  cpSync(join(root, 'package.json'), join(installed, 'package.json'))
  symlinkSync(join(root, 'node_modules'), join(installed, 'node_modules'))
  return Promise.all([buildLibrary(dist), buildThreads(dist, ['node/embedded/embedded-node', 'node/shard-main'])])
}

/** Runs statements with an open `store` of the built library. Returns their output. */
async function outputOf(statements: string, ...flags: string[]): Promise<string> {
  built ??= build()
  await built
  const program = join(installed, 'program.js')
  const opens = "import { open } from './dist/index.js'\nconst store = await open({ temporary: true, shards: 1 })"
  writeFileSync(program, `${opens}\n${statements}\nawait store.close()`)
  // V8 drops its output if a pipe is full.
  const output = join(installed, 'output.txt')
  await using file = await open(output, 'w')
  const child = spawn(process.execPath, [...flags, program], { stdio: ['ignore', file.fd, 'inherit'] })
  assert.deepEqual(await once(child, 'exit'), [0, null])
  return readFileSync(output, 'utf8')
}

test('The built code loads no variable that V8 takes for mutable, and looks up no limit (nightly)', async () => {
  // The first runs on the application's thread, and the second in a shard.
  for (const name of ['#begin', '#whyNoDots']) {
    const bytecode = await outputOf(
      "await store.put('key', 'value')",
      '--print-bytecode',
      `--print-bytecode-filter=${name}`,
    )
    assert.match(bytecode, /LdaImmutable\w*ContextSlot/, name)
    assert.deepEqual(bytecode.match(/LdaModuleVariable|Lda(Current)?ContextSlot\w*|ringMessageBytesMax/g), null, name)
  }
})

test('A stack trace of the built code has the names of the sources, and the right lines (nightly)', async () => {
  const stack = await outputOf("await store.put('', 'value').catch((error) => console.log(error.stack))")
  const [, name, file, line, column] = /at (\w+) \(file:\/\/(.+):(\d+):(\d+)\)/.exec(stack) ?? assert.fail(stack)
  assert.ok(
    projectFiles('src/**/*.ts').some((source) =>
      readFileSync(join(root, source), 'utf8').includes(`function ${name}(`),
    ),
    stack,
  )
  const text = readFileSync(file!, 'utf8').split('\n')[Number(line) - 1]!
  assert.match(text.slice(Number(column) - 1), /^new SunwiseError/)
})

test('inFunctionScope() keeps what a module imports, exports and awaits', async () => {
  const load = (code: string) => import(`data:text/javascript,${encodeURIComponent(inFunctionScope(code))}`)
  const imports = "import path, { sep as a } from 'node:path'; import * as os from 'node:os'; import 'node:fs'"
  const text = '\nexport { b };\n'
  const plain = `${imports}\nvar b = [path.sep, a, os.EOL, \`${text}\`]; async function c() { await 0 }\nexport { b, c as default }`
  const { b, default: c } = await load(plain)
  assert.deepEqual([b, c.name], [['/', '/', '\n', text], 'c'])
  // `require()` refuses a module with a top-level await.
  assert.equal(inFunctionScope(plain).match(/await/g)!.length, 1)
  assert.equal((await load('var a = { b: await 1 }; export { a }')).a.b, 1)
  assert.equal((await load('var a; for await (a of [2]); export { a }')).a, 2)
  assert.throws(() => inFunctionScope("export * from 'node:os'"), /Cannot move this export/)
})

test('inFunctionScope() keeps code in its line and column, between the hashbang and the source map', () => {
  const lines = [
    '#!/bin/node',
    '// x',
    'import {',
    'a } from "a"; a(1)',
    'export {',
    'a }',
    '  a(2)',
    '//# sourceMappingURL=a.map',
    '',
  ]
  const moved = inFunctionScope(lines.join('\n')).split('\n')
  assert.deepEqual(
    [moved[0], moved[3], moved[6], moved.at(-2)],
    [lines[0], 'a(1)'.padStart(lines[3]!.length), lines[6], lines.at(-2)],
  )
})

test('withLimitsAsEnums() keeps the other lines in place, and fails if it misses a group', () => {
  const config = readFileSync(join(root, 'src', 'config.ts'), 'utf8')
  const functionsOf = (text: string) => text.split('\n').map((line) => /^export function .*/.exec(line)?.[0])
  assert.deepEqual(functionsOf(withLimitsAsEnums(config)), functionsOf(config))
  assert.throws(() => withLimitsAsEnums(config.replace('PeerLimits =', 'PeerLimits: Group =')), /inline PeerLimits/)
  assert.throws(() => withLimitsAsEnums(config.replace('\n} as const', '\n}')), /inline Limits/)
})

test('No source exports a variable that changes, because the build would export a copy', () => {
  const changes = (file: string): boolean => /^export (let|var) /m.test(readFileSync(join(root, file), 'utf8'))
  assert.deepEqual(projectFiles('src/**/*.ts').filter(changes), [])
})
