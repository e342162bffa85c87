/** Redis clients that close their connections without waiting for replies, on real servers. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { idleTickMs } from '../../../src/os/ticker.ts'
import { commandText, type Resp, RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until, within } from '../../support/wait.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'

const root = temporaryDirectory()
const databases = { strong: 1, available: 2, merging: 3 } as const
const bucketProperties = { db1: { consistency: 'strong' }, db2: {}, db3: { conflict: 'merge' } }
let tags = 0

const founder = (name: string, shards: number): Founder => ({
  directory: join(root, name),
  flags: [...redisFlags, '--durability', 'os', '--shards', `${shards}`, '--memory', `${128 * shards}mb`],
})

const textOf = (lines: readonly string[]): string => lines.map((line) => commandText(line.split(' '))).join('')
const keysOf = (prefix: string, count: number): string[] => Array.from({ length: count }, (_, at) => `${prefix}${at}`)
const setsOf = (keys: readonly string[], value: string): string[] => keys.map((key) => `SET ${key} ${value}`)

const callAll = (client: RespClient, lines: readonly string[]): Promise<Resp[]> =>
  Promise.all(lines.map((line) => client.callPatiently(...line.split(' '))))

async function connectTo(server: ServerProcess, database: number): Promise<RespClient> {
  const client = await RespClient.connect(server.redisPort)
  assert.equal(await client.call('SELECT', database), 'OK')
  return client
}

/** Returns how often a node has dropped the last command of `endOf`. */
async function droppedEndsAt(server: ServerProcess): Promise<string | undefined> {
  const { body } = await server.request('GET', '/metrics')
  return /^sunwise_refused_requests_total{command="SETEX",reason="dropped"} (\d+)/m.exec(body.toString())?.[1]
}

/**
 * Calls `send` with a new tag, and waits until its last command has written the key `end` of that
 * tag. Returns the tag. A busy machine can use up the time limit. The node must
 * then drop the commands and count them. Such a round shows nothing, so another follows.
 */
async function runToEnd(server: ServerProcess, reader: RespClient, send: (tag: string) => unknown): Promise<string> {
  for (let round = 0; round < 10; round++) {
    const tag = `{${++tags}}`
    const dropped = await droppedEndsAt(server)
    const hasEnded = async (): Promise<boolean> => (await reader.call('EXISTS', `${tag}end`)) === 1
    await send(tag)
    await until('the commands end', async () => (await hasEnded()) || (await droppedEndsAt(server)) !== dropped)
    if (await hasEnded()) return tag
  }
  assert.fail('The node has dropped the commands in every round')
}

/** The commands that write the key `end`, after all others have ended. */
const endOf = (tag: string): string[] => ['PING', `SETEX ${tag}end 1000 1`]

async function sendAndClose(server: ServerProcess, text: string): Promise<void> {
  const client = await RespClient.connect(server.redisPort)
  client.socket.write(text, () => client.close())
}

const setups = {
  'a single node (slow)': async (held: AsyncDisposableStack) => {
    const { directory, ...options } = founder('single', 2)
    return [held.use(await ServerProcess.start(directory, options))]
  },
  // The node thread serves the clients of `a`, and the workers those of `b`.
  'three nodes (nightly)': (held: AsyncDisposableStack) =>
    foundCluster(held, [founder('a', 1), founder('b', 2), founder('c', 1)]),
}

for (const [setup, start] of Object.entries(setups)) {
  describe(`Closed Redis connections on ${setup}`, () => {
    const held = new AsyncDisposableStack()
    let receivers: readonly ServerProcess[]
    let first: ServerProcess
    let last: ServerProcess

    before(async () => {
      const servers = await start(held)
      receivers = servers.slice(0, 2)
      first = servers[0]!
      last = servers.at(-1)!
      for (const [name, properties] of Object.entries(bucketProperties)) {
        const path = `/v1/buckets/${name}`
        const headers = { 'content-type': 'application/json' }
        assert.equal((await first.request('PUT', path, JSON.stringify(properties), headers)).status, 201)
        for (const server of servers)
          await until('the bucket is known', async () => (await server.request('GET', path)).status === 200)
      }
    })

    after(() => held.disposeAsync())

    /** Sends commands behind many others, and closes once they are read. `other` then sends `later`. */
    async function overtake(
      server: ServerProcess,
      database: number,
      close: 'destroy' | 'resetAndDestroy' | 'end',
      linesOf: (tag: string) => Record<'earlier' | 'late' | 'later', readonly string[]>,
    ): Promise<string> {
      using other = await connectTo(last, database)
      using open = new DisposableStack()
      return await runToEnd(server, other, async (tag) => {
        const { earlier, late, later } = linesOf(tag)
        await callAll(other, earlier)
        const sender = open.use(await connectTo(server, database))
        const delaying = setsOf(keysOf(`${tag}delay`, server === last ? 300 : 20), 'v')
        sender.write(textOf([...delaying, ...late, ...endOf(tag)]))
        await sender.next()
        sender.socket[close]()
        // Stamps have whole milliseconds.
        await delay(2)
        await callAll(other, later)
      })
    }

    for (const [kind, database] of Object.entries(databases)) {
      test(`${kind}: a pipeline runs in its order, although its client closes at once`, async () => {
        using reader = await connectTo(last, database)
        const keysFor = (tag: string): string[] => [...keysOf(tag, 6), ...keysOf(`${tag.slice(1)}-`, 6)]
        for (const server of receivers) {
          const tag = await runToEnd(server, reader, async (tag) => {
            const keys = keysFor(tag)
            await callAll(reader, setsOf(keys, 'before'))
            const sets = [...setsOf(keys, 'first'), ...setsOf(keys, 'second')]
            const deletes = [`DEL ${keys[0]} ${keys[6]}`, `DEL ${keys[1]}`, 'PING', `SET ${keys[1]} again`]
            await sendAndClose(server, textOf([`SELECT ${database}`, ...sets, ...deletes, ...endOf(tag)]))
          })
          const expected = keysFor(tag).map((_, at) => (at % 6 === 0 ? null : at === 1 ? 'again' : 'second'))
          assert.deepEqual(await reader.call('MGET', ...keysFor(tag)), expected)
        }
      })

      test(`${kind}: commands that are sent to a paused node run, although their client closes`, async () => {
        using other = await connectTo(last, database)
        const tag = await runToEnd(first, other, async (tag) => {
          const keys = keysOf(tag, 4)
          await callAll(other, setsOf(keys, 'before'))
          const late = [...setsOf(keys.slice(0, 3), 'late'), `DEL ${tag}3`, `SET ${tag}4 late`]
          const later = [`SET ${tag}0 later`, `DEL ${tag}1`, `SET ${tag}3 later`, `DEL ${tag}4`]
          // A thread dates its pause from its last tick, which must follow the first writes.
          await delay(2 * idleTickMs)
          first.signal('SIGSTOP')
          let written: Promise<unknown> | undefined
          try {
            await sendAndClose(first, textOf([`SELECT ${database}`, ...late, ...endOf(tag)]))
            await delay(2)
            if (kind !== 'strong') written = callAll(other, later)
            await delay(500)
          } finally {
            first.signal('SIGCONT')
          }
          await written
        })
        const expected =
          kind === 'strong' ? ['late', 'late', 'late', null, 'late'] : ['later', null, 'late', 'later', null]
        assert.deepEqual(await other.call('MGET', ...keysOf(tag, 5)), expected)
      })

      if (kind === 'strong') continue
      test(`${kind}: a write of a closed connection replaces no write or delete that began after the close`, async () => {
        using reader = await connectTo(last, database)
        for (const server of receivers) {
          for (const close of ['destroy', 'resetAndDestroy', 'end'] as const) {
            const tag = await overtake(server, database, close, (tag) => ({
              earlier: setsOf(keysOf(tag, 4), 'before'),
              late: [...setsOf(keysOf(tag, 3), 'late'), `DEL ${tag}3`, `SET ${tag}4 late`],
              later: [`SET ${tag}0 later`, `DEL ${tag}1`, `SET ${tag}3 later`, `DEL ${tag}4`],
            }))
            assert.deepEqual(
              await reader.call('MGET', ...keysOf(tag, 5)),
              ['later', null, 'late', 'later', null],
              close,
            )
          }
        }
      })
    }

    test('available: a late write replaces a value that was written with a context', async () => {
      using reader = await connectTo(last, databases.available)
      const pathOf = (tag: string): string => `/v1/kv/db2/${encodeURIComponent(tag)}`
      const tag = await runToEnd(first, reader, async (tag) => {
        const { headers } = await first.request('PUT', pathOf(tag), 'first')
        const context = { 'sunwise-context': String(headers['sunwise-context']) }
        assert.equal((await first.request('PUT', pathOf(tag), 'second', context)).status, 204)
        await sendAndClose(first, textOf(['SELECT 2', ...setsOf([...keysOf(tag, 10), tag], 'late'), ...endOf(tag)]))
      })
      const { status, body } = await first.request('GET', pathOf(tag))
      assert.deepEqual([status, body.toString()], [200, 'late'])
    })

    test('merging: late edits join the later ones', async () => {
      using reader = await connectTo(last, databases.merging)
      const tag = await overtake(first, databases.merging, 'destroy', (tag) => ({
        earlier: [`INCR ${tag}n`],
        late: [`HSET ${tag}map a late b late`, `INCR ${tag}n`],
        later: [`HSET ${tag}map a later`, `INCR ${tag}n`],
      }))
      assert.deepEqual(await callAll(reader, [`HMGET ${tag}map a b`, `GET ${tag}n`]), [['later', 'late'], '3'])
    })

    test('merging: increments that are in flight at the close count once', async () => {
      using reader = await connectTo(last, databases.merging)
      const keysFor = (tag: string): string[] => keysOf(`${tag.slice(1)}-`, 30)
      for (const server of receivers) {
        const tag = await runToEnd(server, reader, async (tag) => {
          const client = await connectTo(server, databases.merging)
          const increments = keysFor(tag).map((key) => `INCR ${key}`)
          client.socket.end(textOf([...increments, 'PING', ...increments, ...endOf(tag)]))
        })
        assert.deepEqual(await reader.call('MGET', ...keysFor(tag)), Array(30).fill('2'))
      }
    })

    test('strong: a transaction, a script and a message take effect after a close', async () => {
      using reader = await connectTo(last, databases.strong)
      using subscriber = await RespClient.connect(first.redisPort)
      // Loading the engine for the first script can take long enough to count as a pause.
      await subscriber.callPatiently('EVAL', 'return 1', 0)
      await subscriber.call('SUBSCRIBE', 'done')
      const tag = await runToEnd(first, reader, (tag) => {
        const transaction = ['MULTI', `INCR ${tag}a`, `INCR ${tag}b`, 'EXEC']
        const script = `EVAL redis.call('INCR',KEYS[1]) 1 ${tag}a`
        const lines = ['SELECT 1', ...transaction, script, ...transaction, `PUBLISH done ${tag}`, ...endOf(tag), 'QUIT']
        return sendAndClose(first, textOf(lines))
      })
      assert.deepEqual(await reader.call('MGET', `${tag}a`, `${tag}b`), ['3', '2'])
      await until('the message arrives', async () => ((await subscriber.next()) as Resp[])[2] === tag)
    })

    for (const [kind, database] of Object.entries(databases)) {
      test(`${kind}: after a half-close, 20,000 SETs are stored and answered (nightly)`, async () => {
        using reader = await connectTo(last, database)
        const keysFor = (tag: string): string[] => keysOf(`${tag.slice(1)}-`, 20_000)
        let client!: RespClient
        const tag = await runToEnd(first, reader, async (tag) => {
          client = await connectTo(first, database)
          client.socket.end(textOf([...setsOf(keysFor(tag), 'v'), ...endOf(tag)]))
          await within('all replies arrive', client.closed)
        })
        const keys = keysFor(tag)
        for (const key of keys) assert.equal(await client.next(), 'OK', key)
        for (let at = 0; at < keys.length; at += 500)
          assert.equal(await reader.call('EXISTS', ...keys.slice(at, at + 500)), 500)
      })
    }
  })
}
