/**
 * Tests `dev --nodes`: a cluster of processes that starts and stops as one. It keeps its data
 * between runs, on the same ports or on others.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { decodePeerPorts } from '../../src/cli/node/dev-ports.ts'
import { RespClient } from '../support/redis.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { program, TestProcess } from '../support/test-process.ts'
import { until, within } from '../support/wait.ts'
import { type HttpResponse, pathOf, requestAt } from './server-process.ts'

const directory = temporaryDirectory()

type DevNode = {
  readonly name: string
  readonly http: string
  readonly redis: string
  readonly peer: string
  readonly pid: number
}

function isRunning(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch {
    return false
  }
}

class Dev extends TestProcess {
  nodes: readonly DevNode[] = []

  private constructor(count: number) {
    const words = ['--data-dir', directory, '--http', '127.0.0.1:0', '-o', 'json', '--memory', '64mb', '--shards', '1']
    super([process.execPath, program, 'dev', '--nodes', String(count), ...words], { detached: true })
  }

  static async start(count: number): Promise<Dev> {
    const dev = new Dev(count)
    try {
      const line = await within('dev is ready', dev.nextLine(), dev.waiting())
      assert.ok(line !== undefined, dev.stderr)
      dev.nodes = (JSON.parse(line) as { nodes: DevNode[] }).nodes
      assert.equal(dev.nodes.length, count)
      return dev
    } catch (error) {
      await dev[Symbol.asyncDispose]()
      throw error
    }
  }

  /** Sends SIGINT to all processes of the group, as a terminal does. */
  interrupt(): void {
    process.kill(-this.pid, 'SIGINT')
  }

  /** Waits until all nodes have ended. After a SIGKILL of `dev`, they must end by themselves. */
  async allEnded(): Promise<void> {
    await until('all nodes end', () => !this.nodes.some(({ pid }) => isRunning(pid)), this.waiting())
  }

  /** Sends a request, and retries while the status is 503 or higher. */
  async request(index: number, method: string, key: string, value?: string): Promise<HttpResponse> {
    const port = Number(new URL(this.nodes[index]!.http).port)
    let response: HttpResponse | undefined
    await until(
      `${method} ${key}`,
      async () => {
        response = await requestAt(port, false, method, pathOf(key), value)
        return response.status < 503
      },
      { explain: () => `${response?.body} ${this.stderr}` },
    )
    return response!
  }

  async write(index: number, key: string, value: string): Promise<void> {
    const response = await this.request(index, 'PUT', key, value)
    assert.equal(response.status, 204, response.body.toString())
  }

  async check(key: string, value: string): Promise<void> {
    for (const [index] of this.nodes.entries()) {
      const response = await this.request(index, 'GET', key)
      assert.equal(response.status, 200, `${key} at ${this.nodes[index]!.name}: ${response.body}`)
      assert.equal(response.body.toString(), value)
    }
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
    await this.allEnded()
  }
}

const peersOf = (dev: Dev): string[] => dev.nodes.map(({ peer }) => peer)

test('dev --nodes: all nodes stop together and restart with the same data and ports (slow)', async () => {
  await using dev = await Dev.start(2)
  assert.deepEqual(
    dev.nodes.map(({ name }) => name),
    ['n1', 'n2'],
  )
  await dev.write(0, 'first', 'through n1')
  await dev.check('first', 'through n1')
  const [first, second] = await Promise.all(
    dev.nodes.map(({ redis }) => RespClient.connect(Number(new URL(redis).port))),
  )
  await first!.call('SET', 'key', 'through Redis')
  assert.equal(await second!.call('GET', 'key'), 'through Redis')
  for (const client of [first!, second!]) client.close()
  assert.equal((await dev.stop()).code, 0, dev.stderr)
  assert.deepEqual(
    dev.nodes.map(({ pid }) => isRunning(pid)),
    [false, false],
    'The supervisor exits after its nodes',
  )
  assert.match(dev.stderr, / n1 node.stopped: stopped cleanly/m)
  assert.match(dev.stderr, / n2 node.stopped: stopped cleanly/m)
  assert.equal(dev.stdout.split('\n').length, 2, 'stdout holds the ready line only')

  await using again = await Dev.start(2)
  assert.deepEqual(peersOf(again), peersOf(dev))
  await again.check('first', 'through n1')
  again.interrupt()
  assert.equal((await again.end()).code, 0, again.stderr)
  for (const { name } of again.nodes)
    assert.match(again.stderr, new RegExp(` ${name} node.stopped: stopped cleanly`, 'm'))
})

test('dev --nodes: a taken port is replaced, a third node joins, and a killed node is restarted (slow)', async () => {
  const kept = decodePeerPorts(readFileSync(join(directory, 'dev.json'), 'utf8'))
  const otherServer = createServer().listen(kept[0]!, '127.0.0.1')
  await within('the port is taken', once(otherServer, 'listening'))
  using _otherServer = { [Symbol.dispose]: () => otherServer.close() }
  await using dev = await Dev.start(3)
  const ports = peersOf(dev).map((peer) => Number(peer.split(':')[1]))
  assert.notEqual(ports[0], kept[0])
  assert.equal(ports[1], kept[1])
  assert.deepEqual(decodePeerPorts(readFileSync(join(directory, 'dev.json'), 'utf8')), ports)
  await dev.check('first', 'through n1')
  await dev.write(2, 'second', 'through n3')
  await dev.check('second', 'through n3')
  const pidFile = join(directory, 'n2.pid')
  assert.equal(Number(readFileSync(pidFile, 'utf8')), dev.nodes[1]!.pid)
  process.kill(dev.nodes[1]!.pid, 'SIGKILL')
  await until(
    'the end of n2 is reported',
    () => / dev.exited: n2 exited unexpectedly \(SIGKILL\): restarting it in 5 s$/m.test(dev.stderr),
    dev.waiting(),
  )
  await dev.write(0, 'without n2', 'through n1')
  await until(
    'n2 serves again',
    async () => {
      const port = Number(new URL(dev.nodes[1]!.http).port)
      const response = await requestAt(port, false, 'GET', pathOf('without n2')).catch(() => undefined)
      return response?.status === 200
    },
    dev.waiting(),
  )
  assert.notEqual(Number(readFileSync(pidFile, 'utf8')), dev.nodes[1]!.pid)
  assert.equal((await dev.stop()).code, 0, dev.stderr)
  assert.equal(existsSync(pidFile), false)
})

test('dev --nodes: killing dev ends all nodes and loses no acknowledged write (slow)', async () => {
  await using dev = await Dev.start(3)
  await dev.check('second', 'through n3')
  await dev.write(1, 'third', 'through n2')
  assert.equal((await dev.kill()).signal, 'SIGKILL')
  await dev.allEnded()
  await using again = await Dev.start(3)
  await again.check('third', 'through n2')
})
