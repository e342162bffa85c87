/** Other users of the machine see neither redirected secrets, nor a password among the processes. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { chmodSync, chownSync, closeSync, existsSync, openSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommandLine } from '../../src/cli/program.ts'
import { open } from '../../src/index.ts'
import { listen } from '../support/listen.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { program, runProcess, TestProcess } from '../support/test-process.ts'
import { within } from '../support/wait.ts'
import { FakeTerminal } from './fake-terminal.ts'
import { succeed } from './run-command.ts'

const root = temporaryDirectory()
process.umask(0o022)
const modeOf = (path: string): string => (statSync(path).mode & 0o777).toString(8)

type Before = { readonly mode?: number; readonly content?: string; readonly uid?: number; readonly sudoUid?: number }
let files = 0

/** Runs a command whose output is a file. It reaches no node, because the file must be private before that. */
async function redirect(line: string, { mode = 0o644, content = '', uid, sudoUid }: Before = {}) {
  const path = join(root, String(files++))
  writeFileSync(path, content)
  chmodSync(path, mode)
  if (uid !== undefined) chownSync(path, uid, uid)
  const fd = openSync(path, 'a')
  const terminal = new FakeTerminal()
  Object.assign(terminal.stdout, { fd })
  terminal.environment = {
    SUNWISE_ENDPOINT: 'http://127.0.0.1:9',
    SUNWISE_TIMEOUT: '1ms',
    SUNWISE_TOKEN: '"',
    SUDO_UID: sudoUid?.toString(),
  }
  await runCommandLine(line.split(' '), terminal, { startServer: () => assert.fail('No server starts') })
  closeSync(fd)
  return { mode: modeOf(path), isWarned: terminal.errorText.includes('all users can read') }
}

test('A file that gets a token, a backup or an export becomes private, and any other keeps its mode', async () => {
  const secrets = ['token create shop', 'export -', 'backup create -', `backup export ${root}/none default`]
  const values = ['get key', 'get key --all', 'list', 'ls --values', 'watch', 'transaction', 'incr key', 'count']
  const others = ['status', 'token list', 'bucket list', `export ${root}/file`, `backup create ${root}/backups`]
  for (const [format, content] of [
    ['text', ''],
    ['json', 'earlier\n'],
  ] as const) {
    const modeAfter = async (line: string): Promise<string> =>
      (await redirect(`${line} -o ${format}`, { content })).mode
    for (const line of secrets) assert.equal(await modeAfter(line), '600', line)
    for (const line of [...values, ...others]) assert.equal(await modeAfter(line), '644', line)
  }
  assert.equal((await redirect('token create shop', { mode: 0o666 })).mode, '600')
  assert.deepEqual(await redirect('token create shop', { mode: 0o640 }), { mode: '640', isWarned: false })
})

test("Another user's file keeps its mode, unless that user has run sudo", {
  skip: process.geteuid?.() !== 0 && 'needs root',
}, async () => {
  const uid = 65_534
  assert.deepEqual(await redirect('token create shop', { uid }), { mode: '644', isWarned: true })
  assert.deepEqual(await redirect('token create shop', { uid, sudoUid: uid }), { mode: '600', isWarned: false })
})

test('A shell redirects a token to a private file (slow)', async () => {
  const [dir, file] = [join(root, 'data'), join(root, 'shop.token')]
  await using _store = await open({ dir, shards: 1, memoryBytes: 96 * 2 ** 20 })
  const local = ['--data-dir', dir, '--timeout', '60s']
  await succeed(`user add root --role admin ${local.join(' ')}`, 'open sesame')
  const command = [process.execPath, program, 'token', 'create', 'root', ...local]
  const { code, stderr } = await runProcess(['sh', '-c', 'umask 022; "$@" > "$0"', file, ...command])
  assert.equal(code, 0, stderr)
  assert.match(readFileSync(file, 'utf8'), /^sunwise_/)
  assert.equal(modeOf(file), '600')
})

test('import hides the password of Redis from other processes (slow)', {
  skip: !existsSync('/proc/self') && 'needs /proc',
}, async (t) => {
  const server = createServer((socket) => socket.on('error', () => {}).resume())
  const url = `redis://:hunter2@127.0.0.1:${await listen(server)}/0`
  t.after(() => server.close())
  const dir = join(root, 'imported')
  await using _store = await open({ dir, shards: 1, memoryBytes: 96 * 2 ** 20 })
  await using command = new TestProcess([process.execPath, program, 'import', url, '--data-dir', dir, '--timeout=60s'])
  await within('it connects', once(server, 'connection'), command.waiting())
  assert.doesNotMatch(readFileSync(`/proc/${command.pid}/cmdline`, 'utf8'), /hunter2/)
})
