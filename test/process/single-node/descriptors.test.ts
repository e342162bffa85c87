/** Tests what happens when client connections or the process itself use up all file descriptors. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { lacksFile, lacksProgram } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { runProcess } from '../../support/test-process.ts'
import { until, within } from '../../support/wait.ts'
import { faultEnvironment, giveOrder } from '../faults.ts'
import { pathOf, ServerProcess } from '../server-process.ts'

/** Opens a connection that sends nothing. `isOpen` Returns whether the server keeps it. */
function idleConnection(port: number): { readonly socket: Socket; readonly isOpen: () => boolean } {
  const socket = connect(port, '127.0.0.1')
  let isOpen = true
  socket.on('error', () => {})
  socket.on('close', () => {
    isOpen = false
  })
  return { socket, isOpen: () => isOpen }
}

test('a server short of descriptors refuses new connections until others close, but no writes (nightly)', {
  timeout: 240_000,
  skip: lacksFile('/proc/self/limits'),
}, async (t) => {
  const flags = ['--shards', '1', '--memory', '128mb', '--durability', 'os']
  await using server = await ServerProcess.start(temporaryDirectory(t), { flags, descriptorsMax: 256 })
  assert.equal((await server.request('PUT', pathOf('first'), 'value')).status, 204)
  const idle = Array.from({ length: 400 }, () => idleConnection(server.ready.port))
  const open = (): number => idle.filter(({ isOpen }) => isOpen()).length
  await until('the server has refused what is too much', () => open() < 192, server.waiting())
  assert.ok(open() > 20, `${open()} connections are open`)
  assert.match(server.stderr, /New connections are refused, to keep file descriptors for the store/)
  // These writes create log segments and tables.
  const value = Buffer.alloc(250_000, 1)
  for (let index = 0; index < 500; index++) {
    const { status, body } = await server.request('PUT', pathOf(`key ${index}`), value)
    assert.equal(status, 204, `Write ${index}: ${body}; ${server.stderr}`)
  }
  assert.doesNotMatch(server.stderr, /crash|EMFILE/)
  for (const { socket } of idle) socket.destroy()
  await until('a new connection is taken', async () => {
    const late = idleConnection(server.ready.port)
    await sleep(200)
    const isIn = late.isOpen()
    late.socket.destroy()
    return isIn
  })
  assert.equal((await server.stop()).code, 0)
})

test('a shard that crashes without free descriptors restarts once one is available (nightly)', {
  timeout: 240_000,
  skip: lacksProgram('prlimit') || lacksFile('/proc/self/fd'),
}, async (t) => {
  const directory = temporaryDirectory(t)
  const paths = { data: join(directory, 'data'), orders: join(directory, 'orders') }
  const flags = ['--shards', '1', '--memory', '128mb']
  await using server = await ServerProcess.start(paths.data, { flags, env: faultEnvironment(paths) })
  assert.equal((await server.request('PUT', pathOf('first'), 'value')).status, 204)
  const limit = (descriptors: number): void => {
    execFileSync('prlimit', ['--pid', String(server.pid), `--nofile=${descriptors}:`])
  }
  limit(10)
  // Without a descriptor, the hook cannot read its order. That also ends the worker. The hook takes
  // the order later.
  const ordered = giveOrder(paths.orders, 0, 'exit')
  // More failed starts than the number of crashes that would end the process.
  const tries = (): number => server.stderr.split('cannot start now').length - 1
  await until('the shard is tried again and again', () => tries() >= 3, server.waiting())
  limit(1024)
  await within('the hook takes its order', ordered, server.waiting())
  await server.untilServing()
  assert.equal((await server.request('GET', pathOf('first'))).body.toString(), 'value')
  assert.equal((await server.stop()).code, 0)
})

test('an embedded store without free descriptors refuses writes with OVERLOADED and recovers later (nightly)', {
  timeout: 240_000,
}, async (t) => {
  const writer = join(import.meta.dirname, 'descriptors-writer.ts')
  const command = ['/bin/sh', '-c', 'ulimit -n 200; exec "$@"', 'sh', process.execPath, writer, temporaryDirectory(t)]
  const { stdout, stderr } = await runProcess(command)
  assert.notEqual(stdout, '', stderr)
  const { refusedThen, regained, lost } = JSON.parse(stdout) as {
    readonly refusedThen: Readonly<Record<string, number>>
    readonly regained: number
    readonly lost: number
  }
  assert.deepEqual(Object.keys(refusedThen), ['OVERLOADED'])
  assert.ok(regained >= 1000, `${regained} writes succeeded afterwards`)
  assert.equal(lost, 0)
})
