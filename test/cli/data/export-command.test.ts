/** What `export` leaves behind when its bucket is empty, or when it fails. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { existsSync, lstatSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { u32Bytes } from '../../../src/base/bytes.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { startMember } from '../backup/fake-member.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { succeed, sunwise } from '../run-command.ts'
import { assertImports, run } from './run-import.ts'

test('An empty export replaces a full one only with --allow-empty, and a file of changes always (slow)', async (t) => {
  await using member = await startMember(2)
  const directory = temporaryDirectory(t)
  const out = join(directory, 'out')
  const exportWith = (flags: string) => sunwise(`export ${out} ${flags}`, '', member.env)
  await exportWith(`--inventory ${directory}/first`)
  const full = readFileSync(out, 'utf8')
  member.values.clear()
  const { code, errors } = await exportWith(`--bucket default --inventory ${directory}/second`)
  assert.deepEqual([code, readFileSync(out, 'utf8'), readdirSync(directory)], [4, full, ['first', 'out']])
  assert.match(errors, /it has values, but bucket "default" has no keys.*--allow-empty/)

  await exportWith(`--since ${directory}/first --inventory ${directory}/second`)
  const deletions = readFileSync(out, 'utf8')
  assert.match(deletions, /^(.*"deleted":true\}\n){2}$/)
  for (const [content, flags] of [
    [full, '--allow-empty'],
    [full, `--since ${directory}/second`],
    [deletions, '--bucket default'],
    [full + deletions, '--bucket default'],
    ['\n', '--bucket default'],
  ] as const) {
    writeFileSync(out, content)
    assert.deepEqual([(await exportWith(flags)).code, readFileSync(out, 'utf8')], [0, ''], flags)
  }
})

test('An empty export to a pipe can be imported, also on a day without changes (slow)', async (t) => {
  await using member = await startMember(0)
  const inventory = join(temporaryDirectory(t), 'inventory')
  for (const flag of ['--inventory', '--since']) {
    const { output } = await succeed(`export - ${flag} ${inventory}`, '', member.env)
    assert.equal(output, '\n')
    await assertImports(output, {})
  }
})

test('An export to a pipe that fails or is interrupted ends with a line that import refuses (slow)', async () => {
  await using member = await startMember(3000)
  for (const [code, isEarly] of [
    ['TABLE_CORRUPT', true],
    ['TABLE_CORRUPT', false],
    ['ABORTED', false],
  ] as const) {
    const terminal = new FakeTerminal()
    member.onData = (_, response) => {
      if (!isEarly && terminal.output === '') return false
      if (code === 'ABORTED') terminal.signal('SIGTERM')
      else FakeServer.problem(response, code)
      return code !== 'ABORTED'
    }
    const exported = await sunwise('export -', '', member.env, terminal)
    const lines = exported.output.trimEnd().split('\n')
    assert.deepEqual(
      [exported.code > 0, JSON.parse(lines.at(-1)!).problem?.code, lines.length === 1],
      [true, code, isEarly],
    )
    const imported = await run(lines.slice(-3).join('\n'))
    assert.equal(imported.code, 1)
    assert.match(imported.errors, /the export has failed here/)
  }
})

test('An export and its inventory go where a link points, and replace no named pipe (slow)', async (t) => {
  await using member = await startMember(2)
  const directory = temporaryDirectory(t)
  mkdirSync(join(directory, 'disk'))
  for (const name of ['out', 'inventory']) symlinkSync(join('disk', name), join(directory, name))
  // The targets do not exist on the first night.
  for (const lines of [2, 1]) {
    await succeed(`export ${directory}/out --inventory ${directory}/inventory`, '', member.env)
    assert.equal(readFileSync(join(directory, 'disk/out'), 'utf8').split('\n').length, lines + 1)
    assert.deepEqual(readdirSync(join(directory, 'disk')), ['inventory', 'out'])
    member.values.delete('k0')
  }
  const pipe = join(directory, 'pipe')
  execFileSync('mkfifo', [pipe])
  assert.match((await sunwise(`export ${pipe}`, '', member.env)).errors, /something else than a regular file/)
  assert.ok(lstatSync(pipe).isFIFO())
})

test('A list of values that fails ends with a line that import refuses (slow)', async () => {
  await using member = await startMember(2)
  member.onData = (_, response) => Boolean(FakeServer.problem(response, 'TABLE_CORRUPT'))
  const { code, output } = await sunwise('list --values -o json', '', member.env)
  assert.notEqual(code, 0)
  assert.match((await run(output)).errors, /the export has failed here/)
})

test('The response of a server that has refused a request is not imported as keys (slow)', async () => {
  for (const response of [
    { type: 'about:blank', title: 'Not found', status: 404, instance: '/keys' },
    { error: 'Unauthorized' },
    { __type: 'ResourceNotFoundException', message: 'No such table' },
    { header: { revision: 1 }, count: 9 },
  ]) {
    const { code, errors } = await run(JSON.stringify(response))
    assert.notEqual(code, 0)
    assert.match(errors, /looks like an error|response of etcd without keys/)
  }
  await assertImports('{"error":"Fehler","warning":"Warnung"}', { error: 'Fehler', warning: 'Warnung' })
})

/** Rewrites an inventory as version 1, which names no store. */
function removeStore(file: string): void {
  const bytes = readFileSync(file).subarray(0, -32)
  const start = bytes.length - 4 - bytes.readUInt32LE(bytes.length - 4)
  const { storeId: _, ...rest } = JSON.parse(bytes.subarray(start, -4).toString())
  const trailer = Buffer.from(JSON.stringify(rest))
  const older = Buffer.concat([bytes.subarray(0, start).with(8, 1), trailer, u32Bytes(trailer.length)])
  writeFileSync(file, Buffer.concat([older, hash('sha256', older, 'buffer')]))
}

test('An inventory that names no store yields its deletions, once the user allows it (slow)', async (t) => {
  await using member = await startMember(2)
  const directory = temporaryDirectory(t)
  await succeed(`export - --inventory ${directory}/old`, '', member.env)
  removeStore(`${directory}/old`)
  member.values.delete('k0')
  const line = `export - --since ${directory}/old --inventory ${directory}/new`
  const { code, errors } = await sunwise(line, '', member.env)
  assert.equal(code, 4)
  assert.match(errors, /too old to name its store.* once with --allow-other-store/)
  assert.equal((await succeed(`${line} --allow-other-store`, '', member.env)).output, '{"key":"k0","deleted":true}\n')
  assert.equal((await succeed(`export - --since ${directory}/new`, '', member.env)).output, '\n')
})

test('An export and a backup are synced in full before they get their names (slow)', async (t) => {
  await using member = await startMember(2)
  await using any = await open(import.meta.filename)
  const handles: FileHandle = Object.getPrototypeOf(any)
  const { sync } = handles
  const out = join(temporaryDirectory(t), 'out')
  for (const [command, file] of [
    [`export ${out}`, out],
    [`backup create ${out}s`, `${out}s/backup-000001/backup.sunwise`],
  ] as const) {
    const syncedBytes = new Map<number, number>()
    const { mock } = t.mock.method(handles, 'sync', async function (this: FileHandle) {
      const { ino, size } = await this.stat()
      await sync.call(this)
      if (!existsSync(file)) syncedBytes.set(ino, size)
    })
    await succeed(command, '', member.env)
    mock.restore()
    const { ino, size } = lstatSync(file)
    assert.equal(syncedBytes.get(ino), size, command)
  }
})
