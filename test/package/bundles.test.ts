/** Tests what bundlers make of applications that use the built library. See docs/guides/library.md. */
import assert from 'node:assert/strict'
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { before, test } from 'node:test'
import { runInNewContext } from 'node:vm'
import { build } from 'esbuild'
import { buildLibrary, libraryEntries } from '../../deploy/build-code.ts'
import { compatSkip } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'

const root = join(import.meta.dirname, '..', '..')
const app = temporaryDirectory()
/** The promise of docs/guides/client.md. */
const clientBytesMax = 190_000

before(async () => {
  const installed = join(app, 'node_modules', 'sunwise')
  await buildLibrary(join(installed, 'dist'))
  cpSync(join(root, 'package.json'), join(installed, 'package.json'))
})

/** Returns the minified bundle of a program. */
async function bundleOf(contents: string, format: 'esm' | 'cjs' = 'esm'): Promise<string> {
  const { outputFiles, warnings } = await build({
    stdin: { contents, resolveDir: app },
    nodePaths: [join(root, 'node_modules')],
    bundle: true,
    minify: true,
    platform: 'node',
    format,
    write: false,
    logLevel: 'silent',
  })
  assert.deepEqual(warnings, [])
  return outputFiles[0]!.text
}

/** Runs a bundle in a directory without packages, and returns its output. It must create no file. */
async function outputOf(bundle: string, format: 'esm' | 'cjs'): Promise<string> {
  const cwd = temporaryDirectory()
  const file = format === 'esm' ? 'bundle.mjs' : 'bundle.cjs'
  writeFileSync(join(cwd, file), bundle)
  const { code, stdout, stderr } = await runProcess([process.execPath, '--no-addons', file], { cwd })
  assert.deepEqual([code, stderr.slice(-1000), readdirSync(cwd)], [0, '', [file]])
  return stdout
}

const opens = `import { open } from 'sunwise'
  open({ dir: 'data' }).catch((error) => console.log(error.code, error.message))`
const advice = /^BAD_CONFIG .* Mark the package "sunwise" as external/

test('package.json exports exactly the entries that are built', () => {
  const { exports, typesVersions } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
  const entries = Object.entries(libraryEntries).map(
    ([name, source]) => [name.replace('sunwise', '.'), `./dist/${basename(source)}`] as const,
  )
  const conditionsOf = (path: string, file: string) => ({
    ...(['./client', './next'].includes(path) && { 'edge-light': './dist/next-edge.js' }),
    require: `${file}.cjs`,
    default: `${file}.js`,
  })
  assert.deepEqual(exports, {
    ...Object.fromEntries(entries.map(([path, file]) => [path, conditionsOf(path, file)])),
    './package.json': './package.json',
  })
  const subpaths = entries.slice(1).map(([path, file]) => [path.slice(2), [`${file}.d.ts`]])
  assert.deepEqual(typesVersions, { '*': Object.fromEntries(subpaths) })
})

test(`An application that only connects bundles to at most ${clientBytesMax / 1000} KB`, async (t) => {
  const bytes = Buffer.byteLength(await bundleOf(`export * from 'sunwise/client'`))
  t.diagnostic(`${bytes} of ${clientBytesMax} bytes`)
  assert.ok(bytes <= clientBytesMax, `The minified bundle has ${bytes} bytes`)
})

for (const format of ['esm', 'cjs'] as const) {
  test(`A bundle of the client and all adapters runs without any package: ${format} (slow)`, async () => {
    const names = Object.keys(libraryEntries).filter((name) => name !== 'sunwise')
    const program = `${names.map((name) => `export * from '${name}'`).join('\n')}
      import { connect } from 'sunwise/client'
      const client = connect({ endpoints: ['http://127.0.0.1:9'] })
      client.close().then(() => client.get('a')).catch((error) => console.log(error.code))`
    assert.equal(await outputOf(await bundleOf(program, format), format), 'CLOSED\n')
  })

  test(`In a bundle of esbuild, open() says what to mark as external: ${format} (slow)`, async () => {
    assert.match(await outputOf(await bundleOf(opens, format), format), advice)
  })
}

test('The cache handlers of Next.js load in its Edge runtime, which has nothing of Node (slow)', async () => {
  const contents = `export * as client from 'sunwise/client'\nexport * as next from 'sunwise/next'`
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: app },
    bundle: true,
    conditions: ['edge-light'],
    globalName: 'edge',
    write: false,
    logLevel: 'silent',
  })
  const { client, next } = runInNewContext(`${outputFiles[0]!.text}; edge`)
  const real = [await import('../../src/client/connect.ts'), await import('../../src/client/adapters/next.ts')] as const
  for (const name of real.flatMap(Object.keys)) assert.ok(name in client && name in next, name)
  const store = await client.connect({ endpoints: ['http://127.0.0.1:9'] })
  const [pages, components] = [new (next.incrementalCacheHandler(store))({}), next.componentCacheHandler(store)]
  await pages.set('key', {}, {})
  await components.set('key', Promise.reject(new Error('The render failed')))
  assert.deepEqual([await pages.get('key', {}), await components.get('key', [])], [null, undefined])
  const carts = store.bucket('carts')
  assert.throws(() => carts.get('key'), { code: 'BAD_CONFIG', message: /Edge runtime/ })
  await store.close()
})

// webpack and Turbopack keep the path of the installed package, so their bundles get past that check.
test('Bundlers see neither the packages that need their own files, nor a `require` to rewrite (slow)', async () => {
  const bundle = await bundleOf(opens)
  assert.deepEqual(bundle.match(/from"(node:)?module"|__dirname/g), null)
})

test('In a bundle of rolldown, open() says what to mark as external (nightly)', { skip: compatSkip }, async () => {
  const { build } = await import(join(root, 'test', 'compat', 'node_modules', 'rolldown', 'dist', 'index.mjs'))
  const input = join(app, 'opens.js')
  writeFileSync(input, opens)
  for (const format of ['esm', 'cjs'] as const) {
    const resolve = { modules: ['node_modules', join(root, 'node_modules')] }
    const output = { format, codeSplitting: false }
    const built = await build({ input, platform: 'node', resolve, output, write: false })
    assert.match(await outputOf(built.output[0].code, format), advice)
  }
})
