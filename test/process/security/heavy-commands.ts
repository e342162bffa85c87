/** Attacks with requests that are much more work than their size suggests. Rows of hostile-clients.test.ts. */
import assert from 'node:assert/strict'
import { commandText, type Resp, type RespClient } from '../../support/redis.ts'
import { pathOf, requestAt } from '../server-process.ts'
import type { Attack, Attacker } from './attack-rig.ts'

const times = <Item>(count: number, itemAt: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => itemAt(index))

const members = 110_000

/** Stores the set `s`, which has almost 1 MB. */
async function withLargeSet(attacker: Attacker): Promise<RespClient> {
  const client = await attacker.redis()
  assert.equal(await client.call('SADD', 's', ...times(members / 2, String)), members / 2)
  assert.equal(await client.call('SADD', 's', ...times(members / 2, (index) => members / 2 + index)), members / 2)
  return client
}

/** Runs `send` on `count` connections at once. */
async function onConnections(attacker: Attacker, count: number, send: (client: RespClient) => Promise<void>) {
  const clients = await Promise.all(times(count, () => attacker.redis()))
  await Promise.all(clients.map(send))
}

async function transaction(client: RespClient, commands: readonly (readonly (string | number)[])[]): Promise<Resp> {
  const replies = await Promise.all([['MULTI'], ...commands, ['EXEC']].map((args) => client.call(...args)))
  return replies.at(-1)!
}

function assertTooMuchWork(reply: Resp): void {
  assert.match(JSON.stringify(reply).slice(0, 200), /^{"error":"ERR .* busy for too long, and changed nothing/)
}

/** Sends a request as the attacker, on a new connection. */
function request(attacker: Attacker, method: string, path: string, body?: string, headers = {}) {
  const all = { authorization: `Bearer ${attacker.token}`, 'content-type': 'application/json', ...headers }
  // As long as the longest `timeout` that an attack asks for.
  return requestAt(attacker.server.ready.port, false, method, path, body, all, 60_000)
}

/** Stores 16 values of 1 MB, which lie in both shards, and returns their keys. */
async function withLargeValues(attacker: Attacker, bucket: string): Promise<string[]> {
  const keys = times(16, (index) => `large${index}`)
  for (const key of keys)
    assert.equal((await request(attacker, 'PUT', `/v1/kv/${bucket}/${key}`, '1'.repeat(1_000_000))).status, 204)
  return keys
}

/** Sends 12 batches of 1,000 operations at once. Those that do not get their turn in time fail. */
async function sendBatches(attacker: Attacker, bucket: string, operationAt: (index: number) => object): Promise<void> {
  const body = JSON.stringify(times(1000, operationAt))
  const responses = await Promise.all(times(12, () => request(attacker, 'POST', `/v1/batch/${bucket}`, body)))
  const hasApplied = responses.some((response) => response.body.includes('"status":204'))
  assert.ok(hasApplied, responses[0]!.body.toString().slice(0, 300))
}

export const heavyCommands: readonly Attack[] = [
  {
    name: 'patterns that take long to match',
    runsInCi: true,
    run: async (attacker) => {
      const client = await attacker.redis()
      const patterns = times(4000, () => `*[${'q'.repeat(4000)}]`)
      for (let round = 0; round < 3; round++) assertTooMuchWork(await client.call('CONFIG', 'GET', ...patterns))
      await Promise.all(times(100, (index) => client.call('SET', `${index}${'a'.repeat(2000)}`, 1)))
      await onConnections(attacker, 8, async (each) =>
        assertTooMuchWork(await each.call('KEYS', `*${'a'.repeat(1000)}b`)),
      )
    },
  },
  {
    name: 'messages whose channels take long to match',
    run: async (attacker) => {
      const subscriber = await attacker.redis()
      for (let index = 0; index < 7; index++) await subscriber.call('PSUBSCRIBE', `*${'?'.repeat(500)}[${index}]`)
      const script = "for i = 1, 60 do redis.call('publish', string.rep('a', 1024), '') end"
      await onConnections(attacker, 6, async (each) => assert.equal(await each.call('EVAL', script, 0), null))
    },
  },
  {
    name: 'honest commands on a large set, which all succeed',
    run: async (attacker) => {
      const client = await withLargeSet(attacker)
      await onConnections(attacker, 16, async (each) =>
        assert.equal(await each.call('SINTERCARD', 16, ...times(16, () => 's')), members),
      )
      for (let round = 0; round < 3; round++) {
        const removals = times(90, (index) => ['SREM', 's', 90 * round + index])
        assert.deepEqual(await transaction(client, removals), Array(90).fill(1))
      }
    },
  },
  {
    name: 'transactions and scripts beyond the limit on work, which change nothing',
    run: async (attacker) => {
      const client = await withLargeSet(attacker)
      const copies = times(100, (index) => [
        ['SREM', 's', index],
        ['COPY', 's', '{s}copy', 'REPLACE'],
      ]).flat()
      await onConnections(attacker, 12, async (each) => assertTooMuchWork(await transaction(each, copies)))
      const script =
        "redis.call('del', KEYS[1]) redis.call('setrange', KEYS[1], 9000, 'a') redis.pcall('lcs', KEYS[1], KEYS[1])"
      assertTooMuchWork(await client.call('EVAL', script, 1, 's'))
      assert.equal(await client.call('SCARD', 's'), members)
    },
  },
  {
    name: 'small commands that read many large values',
    run: async (attacker) => {
      const client = await attacker.redis()
      const keys = times(8, (index) => `{tag}${index}`)
      for (const key of keys) assert.equal(await client.call('SETRANGE', key, 999_999, 'a'), 1_000_000)
      await attacker.flood('redis', 300, attacker.auth + commandText(['EXISTS', ...keys]).repeat(8))
    },
  },
  {
    name: 'small transactions that name many large values',
    run: async (attacker) => {
      const client = await attacker.redis()
      const keys = times(32, (index) => `{tag}${index}`)
      for (const key of keys) assert.equal(await client.call('SETRANGE', key, 999_999, 'a'), 1_000_000)
      const checks = JSON.stringify(keys.map((key) => ({ op: 'check', key, ifMatch: '*' })))
      // Together they read 9.6 GB, so the last ones wait longer than the default timeout.
      const send = () => request(attacker, 'POST', '/v1/transaction/db0?timeout=60s', checks)
      for (const { status } of await Promise.all(times(300, send))) assert.equal(status, 200)
    },
  },
  {
    name: 'batches that touch large values in the bucket of another user',
    run: async (attacker) => {
      const keys = await withLargeValues(attacker, 'db1')
      await sendBatches(attacker, 'db1', (index) => ({ op: 'touch', key: keys[index % 16], ttl: `${1000 + index}s` }))
    },
  },
  {
    name: 'batches of deletes with an old context beside large siblings',
    run: async (attacker) => {
      const contexts: unknown[] = []
      for (let index = 0; index < 16; index++)
        contexts.push((await request(attacker, 'PUT', pathOf(`large${index}`), '1')).headers['sunwise-context'])
      const keys = await withLargeValues(attacker, 'default')
      await sendBatches(attacker, 'default', (index) => {
        return { op: 'delete', key: keys[index % 16], context: contexts[index % 16], writeId: index + 1 }
      })
    },
  },
  {
    name: 'pipelines of EXPIRE and APPEND on large values',
    run: async (attacker) => {
      const keys = await withLargeValues(attacker, 'db0')
      const pipeline = keys.flatMap((key) => [commandText(['APPEND', key, 'a']), commandText(['EXPIRE', key, 1000])])
      await attacker.flood('redis', 200, attacker.auth + pipeline.join('').repeat(2))
    },
  },
]
