/**
 * Runs an attack on a real node, beside a well-behaved user. The node has two shards, 256 MiB of
 * memory, and the users `mallory` and `alice`. Alice uses Redis database 1, and Mallory database 0.
 */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { residentBytesMax } from '../../../src/threads/memory-plan.ts'
import { basic } from '../../server/auth/fake-users.ts'
import { builtProgram } from '../../support/built-program.ts'
import { commandText, RespClient } from '../../support/redis.ts'
import { temporaryDirectory, temporaryPath } from '../../support/temporary-directory.ts'
import { within } from '../../support/wait.ts'
import { pathOf, redisFlags, requestAt, ServerProcess } from '../server-process.ts'

const memoryMiB = 256
const password = 'plover-xyzzy-4711'
/** The well-behaved user goes on for this time and this many rounds after `Attack.run` has returned. */
const aftermathMs = 1000
const aftermathRounds = 3
/** Connections that are opened at a time. More would overflow the backlog of the listener. */
const connectsMax = 200

export type Attack = {
  readonly name: string
  /** CI runs a few attacks of different kinds. The others run at night. */
  readonly runsInCi?: true
  /** Sends the attack. Its connections stay open until the well-behaved user has finished. */
  readonly run: (attacker: Attacker) => Promise<unknown>
}

/** The connections of an attack. */
export class Attacker implements Disposable {
  readonly server: ServerProcess
  /** The token of `mallory`, who may write in all buckets. */
  readonly token: string
  readonly #sockets: Socket[] = []

  constructor(server: ServerProcess, token: string) {
    this.server = server
    this.token = token
  }

  /** The Redis command that logs `mallory` in. */
  get auth(): string {
    return commandText(['AUTH', this.token])
  }

  /** Returns a Redis client of `mallory`. */
  async redis(): Promise<RespClient> {
    const client = await RespClient.connect(this.server.redisPort)
    this.#sockets.push(client.socket)
    assert.equal(await client.call('AUTH', this.token), 'OK')
    return client
  }

  /** Opens `count` connections that each send `text`, and never read. */
  async flood(protocol: 'http' | 'redis', count: number, text: string | ((index: number) => string)): Promise<void> {
    const port = protocol === 'http' ? this.server.ready.port : this.server.redisPort
    const same = typeof text === 'string' ? Buffer.from(text, 'latin1') : undefined
    let opened = 0
    const openAll = async (): Promise<void> => {
      while (opened < count) {
        const socket = connect(port, '127.0.0.1').pause()
        this.#sockets.push(socket)
        socket.write(typeof text === 'string' ? same! : text(opened), 'latin1')
        opened++
        await new Promise((resolve) => socket.on('connect', resolve).on('error', resolve))
      }
    }
    await Promise.all(Array.from({ length: connectsMax }, openAll))
  }

  [Symbol.dispose](): void {
    for (const socket of this.#sockets) socket.destroy()
  }
}

/** Starts the node, and returns it with the tokens of its users. */
async function startNode(
  held: AsyncDisposableStack,
): Promise<{ server: ServerProcess; alice: string; mallory: string }> {
  const file = join(temporaryDirectory(), 'admin')
  writeFileSync(file, `root:${password}\n`, { mode: 0o600 })
  const flags = ['--shards', '2', '--memory', `${memoryMiB}mb`, '--admin-file', file, ...redisFlags]
  const server = held.use(await ServerProcess.start(temporaryPath(), { flags, program: builtProgram() }))
  await server.untilServing()
  const manage = async (method: string, path: string, body: object): Promise<{ token: string }> => {
    const headers = { authorization: basic('root', password), 'content-type': 'application/json' }
    const response = await server.request(method, path, JSON.stringify(body), headers)
    assert.ok(response.status < 300, response.body.toString())
    return JSON.parse(response.body.toString())
  }
  const addUser = async (user: string): Promise<string> => {
    await manage('PUT', `/v1/users/${user}`, { role: 'write', password })
    return (await manage('POST', '/v1/tokens', { user })).token
  }
  for (const name of ['db0', 'db1']) await manage('PUT', `/v1/buckets/${name}`, { consistency: 'strong' })
  return { server, alice: await addUser('alice'), mallory: await addUser('mallory') }
}

/** Sends each kind of request once, on kept connections and on new ones. All must succeed. */
async function behaveWell(server: ServerProcess, token: string, kept: RespClient, round: number): Promise<void> {
  const large = String(round % 10).repeat(300_000)
  const headers = { authorization: `Bearer ${token}` }
  const overHttp = async (): Promise<void> => {
    const put = await requestAt(server.ready.port, false, 'PUT', pathOf('alice'), large, headers)
    assert.equal(put.status, 204, put.body.toString())
    const got = await server.request('GET', pathOf('alice'), undefined, headers)
    assert.ok(got.body.toString() === large, got.body.toString().slice(0, 300))
    const listed = await server.request('GET', '/v1/kv/default?prefix=alice', undefined, headers)
    assert.equal(listed.status, 200, listed.body.toString())
    assert.equal((await requestAt(server.ready.port, false, 'GET', '/readyz')).status, 200)
  }
  const overRedis = async (): Promise<void> => {
    using fresh = await RespClient.connect(server.redisPort)
    const behindLogin = [fresh.call('AUTH', token), fresh.call('SELECT', 1), fresh.call('SET', 'large', large)]
    assert.deepEqual(await Promise.all(behindLogin), ['OK', 'OK', 'OK'])
    assert.deepEqual(await fresh.call('SUBSCRIBE', 'news'), ['subscribe', 'news', 1])
    const got = await kept.call('GET', 'large')
    assert.ok(got === large, JSON.stringify(got).slice(0, 300))
    const transaction = [kept.call('MULTI'), kept.call('SET', `key ${round}`, large), kept.call('EXEC')]
    assert.deepEqual(await Promise.all(transaction), ['OK', 'QUEUED', ['OK']])
    assert.equal(await kept.call('EVAL', "return redis.call('del', KEYS[1])", 1, `key ${round}`), 1)
  }
  await within('the well-behaved user is served', Promise.all([overHttp(), overRedis()]))
}

/**
 * Asserts that every request of the well-behaved user succeeds during an attack, that no thread is
 * restarted, and that resident memory stays within its formula. Returns a line about the run.
 */
export async function withstand(attack: Attack): Promise<string> {
  await using held = new AsyncDisposableStack()
  const { server, alice, mallory } = await startNode(held)
  const kept = held.use(await RespClient.connect(server.redisPort))
  assert.deepEqual([await kept.call('AUTH', alice), await kept.call('SELECT', 1)], ['OK', 'OK'])
  await behaveWell(server, alice, kept, 0)

  let rounds = 0
  let slowestMs = 0
  let end: { readonly atMs: number; readonly rounds: number } | undefined
  const attacking = attack.run(held.use(new Attacker(server, mallory))).finally(() => {
    end = { atMs: performance.now() + aftermathMs, rounds: rounds + aftermathRounds }
  })
  const behaving = async (): Promise<void> => {
    while (end === undefined || performance.now() < end.atMs || rounds < end.rounds) {
      const startMs = performance.now()
      await behaveWell(server, alice, kept, ++rounds)
      slowestMs = Math.max(slowestMs, performance.now() - startMs)
      await delay(20)
    }
  }
  await Promise.all([attacking, behaving()])

  assert.doesNotMatch(server.stderr, /shard\.crashed/)
  const peakBytes = 1024 * Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${server.ready.pid}/status`, 'utf8'))![1])
  const bytesMax = residentBytesMax(memoryMiB * 2 ** 20)
  const memory = `${Math.round(peakBytes / 1e6)} of ${Math.round(bytesMax / 1e6)} MB resident`
  assert.ok(peakBytes <= bytesMax, memory)
  return `${rounds} rounds, the slowest in ${Math.round(slowestMs)} ms; ${memory}`
}
