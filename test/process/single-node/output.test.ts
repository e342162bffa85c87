/** Tests servers and commands whose output cannot be written, or whose terminal closes. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { closeSync, constants, openSync, writeFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { lacksFile } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, TestProcess } from '../../support/test-process.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { ServerProcess } from '../server-process.ts'

async function isServing(server: TestProcess, port: number): Promise<boolean> {
  assert.equal(server.child.exitCode, null, 'The server must keep running')
  const response = await fetch(`http://127.0.0.1:${port}/readyz`).catch(() => undefined)
  return response?.status === 200
}

/** Starts a server, calls `disturb`, and checks that the server still serves and stops cleanly. */
async function survives(
  t: TestContext,
  output: 'pipe' | number,
  disturb: (server: TestProcess) => void,
): Promise<void> {
  const port = await unusedPort()
  const flags = [
    '--data-dir',
    temporaryDirectory(t),
    '--http',
    `127.0.0.1:${port}`,
    '--shards',
    '1',
    '--memory',
    '128mb',
  ]
  await using server = new TestProcess([process.execPath, program, 'start', ...flags], {
    stdio: ['ignore', output, output],
  })
  await until('the server serves', () => isServing(server, port))
  disturb(server)
  await sleep(500)
  assert.ok(await isServing(server, port))
  assert.equal((await server.stop()).code, 0)
}

test('a server whose output goes to a full disk keeps serving and exits with 0 (nightly)', {
  skip: lacksFile('/dev/full'),
}, async (t) => {
  const full = openSync('/dev/full', 'w')
  await survives(t, full, () => closeSync(full))
})

test('a server whose log nobody reads keeps serving and exits with 0 (nightly)', async (t) => {
  const path = join(temporaryDirectory(t), 'pipe')
  execFileSync('mkfifo', [path])
  const pipe = openSync(path, constants.O_RDWR | constants.O_NONBLOCK)
  t.after(() => closeSync(pipe))
  assert.throws(() => {
    for (let bytes = 0; bytes < 2 ** 24; ) bytes += writeSync(pipe, Buffer.alloc(4096))
  }, /EAGAIN/)
  await survives(t, pipe, () => {})
})

test('a server keeps serving while its terminal is stopped with Ctrl-S (nightly)', {
  skip: spawnSync('script', ['-qefc', 'true', '/dev/null']).status !== 0 && 'needs the script command of util-linux',
}, async (t) => {
  const port = await unusedPort()
  const flags = `--data-dir '${temporaryDirectory(t)}' --http 127.0.0.1:${port} --shards 1 --memory 128mb`
  const command = `exec '${process.execPath}' '${program}' start ${flags}`
  await using terminal = new TestProcess(['script', '-qefc', command, '/dev/null'], { stdio: 'pipe' })
  await until('the server is ready', () => / ready .* pid=/.test(terminal.stdout))
  const create = async (bucket: string): Promise<void> => {
    const request = { method: 'PUT', signal: AbortSignal.timeout(20_000) }
    assert.ok((await fetch(`http://127.0.0.1:${port}/v1/buckets/${bucket}`, request)).ok)
  }
  try {
    terminal.child.stdin!.write('\x13')
    await sleep(500)
    for (const bucket of ['first', 'second']) await create(bucket)
    assert.doesNotMatch(terminal.stdout, /"second"/)
  } finally {
    terminal.child.stdin!.write('\x11')
  }
  await until('the terminal shows the lines', () => terminal.stdout.includes('Created the bucket "second"'))
  terminal.child.stdin!.write('\x03')
  assert.equal((await terminal.end()).code, 0)
})

test('a server keeps serving after its output pipe and its terminal close (nightly)', async (t) => {
  await survives(t, 'pipe', (server) => {
    server.child.stdout!.destroy()
    server.child.stderr!.destroy()
    // Simulates a closing terminal, for a server that was started with nohup.
    server.signal('SIGHUP')
  })
})

test('a closed pipe ends a command quietly and keeps its exit code, but a full disk is an error (nightly)', {
  skip: lacksFile('/dev/full'),
}, async (t) => {
  await using server = await ServerProcess.start(temporaryDirectory(t))
  for (const key of ['a', 'b']) await server.request('PUT', `/v1/kv/default/${key}`, 'value')
  const path = join(temporaryDirectory(t), 'pipe')
  execFileSync('mkfifo', [path])
  const reader = openSync(path, constants.O_RDWR)
  const [closed, full] = [openSync(path, 'w'), openSync('/dev/full', 'w')]
  closeSync(reader)
  t.after(() => [closed, full].map(closeSync))
  const run = async (line: string, output: number) => {
    const words = [process.execPath, program, ...line.split(' '), '--endpoint', server.ready.http]
    await using command = new TestProcess(words, { stdio: ['ignore', output, 'pipe'] })
    const { code, stderr } = await command.end()
    return { code, stderr }
  }
  for (const line of ['watch', 'list', 'export -', 'status --watch', 'get a', 'get --help'])
    assert.deepEqual(await run(line, closed), { code: 0, stderr: '' }, line)
  const input = join(temporaryDirectory(t), 'records')
  writeFileSync(input, '{"key":"without a value"}\n')
  assert.equal((await run(`import ${input} -o json`, closed)).code, 1)
  for (const line of ['export -', 'backup create -', 'get a', 'get --help']) {
    const { code, stderr } = await run(line, full)
    assert.equal(code, 1, line)
    assert.match(stderr, /ENOSPC/, line)
  }
})
