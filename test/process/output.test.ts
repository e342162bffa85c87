/** Tests that a server keeps serving if its output cannot be written, or if its terminal closes. */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../src/cli/dev-ports.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until, within } from '../support/wait.ts'

const program = join(import.meta.dirname, '..', '..', 'src', 'main.ts')

type Server = { readonly child: ChildProcess; readonly isServing: () => Promise<boolean> }

async function start(t: TestContext, output: 'pipe' | number): Promise<Server> {
  const directory = temporaryDirectory(t)
  const port = await freePort()
  const flags = ['--data-dir', directory, '--http', `127.0.0.1:${port}`, '--shards', '1', '--memory', '128mb']
  const child = spawn(process.execPath, [program, 'start', ...flags], { stdio: ['ignore', output, output] })
  t.after(async () => {
    if (child.exitCode === null && child.signalCode === null) {
      child.kill('SIGKILL')
      await once(child, 'exit')
    }
  })
  const isServing = async (): Promise<boolean> => {
    assert.equal(child.exitCode, null, 'The server still runs')
    const reply = await fetch(`http://127.0.0.1:${port}/readyz`).catch(() => undefined)
    return reply?.status === 200
  }
  await until('the server serves', isServing)
  return { child, isServing }
}

async function stop({ child }: Server): Promise<void> {
  child.kill('SIGTERM')
  const [code] = await within('the server ends', once(child, 'exit'))
  assert.equal(code, 0)
}

test('a server whose output goes to a full disk keeps serving and exits with 0 (slow)', {
  skip: process.platform === 'linux' ? false : 'only Linux has /dev/full',
}, async (t) => {
  const full = openSync('/dev/full', 'w')
  const server = await start(t, full)
  closeSync(full)
  await sleep(500)
  assert.ok(await server.isServing())
  await stop(server)
})

test('a server keeps serving after its output pipe and its terminal close (slow)', async (t) => {
  const server = await start(t, 'pipe')
  server.child.stdout!.destroy()
  server.child.stderr!.destroy()
  // Simulates a closing terminal, for a server that was started with nohup.
  server.child.kill('SIGHUP')
  await sleep(500)
  assert.ok(await server.isServing())
  await stop(server)
})
