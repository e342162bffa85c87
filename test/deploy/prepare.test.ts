/** Tests when deploy/prepare.js builds. Its build is a stand-in: test/package/ covers the real one. */
import assert from 'node:assert/strict'
import { cpSync, globSync, mkdirSync, rmSync, utimesSync, writeFileSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { test } from 'node:test'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'

test('Prepare: builds only if an input has changed or the build is incomplete, and fails with it (slow)', async (t) => {
  const cwd = temporaryDirectory(t)
  const write = (path: string, text = ''): void => {
    mkdirSync(dirname(join(cwd, path)), { recursive: true })
    writeFileSync(join(cwd, path), text)
  }
  const env = { PATH: dirname(process.execPath) + delimiter + process.env['PATH'] }
  const prepare = () => runProcess([process.execPath, 'deploy/prepare.js'], { cwd, env })
  write('package.json', '{"type":"module"}')
  write('node_modules/esbuild/package.json')
  write('deploy/build.ts', "process.stdout.write('built')")
  cpSync(join(import.meta.dirname, '..', '..', 'deploy', 'prepare.js'), join(cwd, 'deploy', 'prepare.js'))

  /** Returns whether a change after a finished build causes another build. */
  async function buildsAfter(change: () => void): Promise<boolean> {
    for (const path of ['src/base/errors.ts', 'dist/index.d.ts', 'dist/sbom.cdx.json']) write(path)
    for (const path of globSync('**', { cwd })) utimesSync(join(cwd, path), 1, path.startsWith('dist') ? 2 : 1)
    change()
    const { code, stdout, stderr } = await prepare()
    assert.equal(code, 0, stderr)
    return stdout === 'built'
  }

  assert.equal(await buildsAfter(() => write('README.md')), false)
  for (const path of ['src/base/errors.ts', 'package-lock.json', 'tsconfig.json'])
    assert.ok(await buildsAfter(() => write(path)), `${path} has changed`)
  for (const path of ['src/base/errors.ts', 'dist/sbom.cdx.json', 'dist/index.d.ts'])
    assert.ok(await buildsAfter(() => rmSync(join(cwd, path))), `${path} is missing`)
  write('deploy/build.ts', 'process.exit(3)')
  assert.equal((await prepare()).code, 3)
})
