/** Tests applications as cluster members, with real threads, files and sockets in one process. */

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { runCommandLine } from '../../../src/cli/program.ts'
import { type LocalStore, type OpenOptions, open } from '../../../src/index.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { textOf } from '../../support/bytes.ts'
import { hasCode } from '../../support/errors.ts'
import { applicationLogger } from '../../support/event-log.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'

const root = temporaryDirectory()

const MiB = 1024 * 1024
const openAt = (name: string, options: Partial<OpenOptions> = {}): Promise<LocalStore> =>
  open({ dir: join(root, name), shards: 1, memoryBytes: 128 * MiB, durability: 'os', ...options })

const keys = Array.from({ length: 60 }, (_, index) => `key ${index}`)

/** Checks that every member has a replica of all partitions, and that all members know it. */
async function haveAll(stores: readonly LocalStore[]): Promise<boolean> {
  const seen = await Promise.all(stores.map((store) => store.members()))
  return seen.every(
    (members) => members.length === stores.length && members.every(({ partitions }) => partitions === 1024),
  )
}

test('open() with `join` makes applications members: each serves all keys, and what one has written all have (slow)', async () => {
  await using first = await openAt('first', { peer: '127.0.0.1:0', insecure: true })
  await first.put('before', 'there')
  const log: string[] = []
  await using second = await openAt('second', {
    join: [first.peerAddress!],
    insecure: true,
    logger: applicationLogger(log),
  })
  assert.equal(textOf((await second.get('before'))?.value), 'there')
  await until('Both have a replica of every key', () => haveAll([first, second]))

  for (const [index, key] of keys.entries())
    await (index % 2 === 0 ? first : second).put(key, `value of ${key}`, { w: 'all' })
  for (const store of [first, second]) {
    for (const key of keys) {
      assert.equal(textOf((await store.get(key))?.value), `value of ${key}`)
      assert.equal(textOf(store.getSync(key)), `value of ${key}`, 'The local replica is read synchronously')
    }
    const { receipt } = (await store.get('before', { r: 'all' }))!
    assert.equal(receipt.acks, 2)
    const listed = []
    for await (const { key, context } of store.list({ prefix: 'key' })) {
      assert.equal(context, (await store.get(key))!.context, 'A context survives the copy from the node thread')
      listed.push(key)
    }
    assert.deepEqual(listed.sort(), [...keys].sort())
  }
  assert.equal(second.getSync('nothing'), undefined)

  // The other application acts on a change of buckets as soon as it has returned.
  for (let round = 0; round < 5; round++) {
    await second.putBucket('changing', { ttlMs: 60_000 })
    assert.equal(first.bucket('changing').getSync('key'), undefined)
    assert.notEqual((await first.bucket('changing').put('key', 'value')).expiresAtMs, undefined)
    await second.deleteBucket('changing')
    assert.throws(() => first.bucket('changing').getSync('key'))
  }
  assert.ok(!log.some((line) => line.includes('once they respond again')), log.join('\n'))

  // The directory of an application takes the first admin. Applications need no login.
  const terminal = new FakeTerminal()
  terminal.stdin = Readable.from([Buffer.from('open sesame')])
  const addRoot = ['user', 'add', 'root', '--role', 'admin', '--data-dir', join(root, 'second')]
  assert.equal(await runCommandLine(addRoot, terminal, { startServer: () => assert.fail('No server starts') }), 0)
  assert.equal(terminal.errorText, 'user root added\n')

  // With one replica per key, its owner reads synchronously. The other member has to query.
  await succeed(`cluster replicas 1 --yes --data-dir ${join(root, 'second')}`)
  await succeed(`status --wait 2m --data-dir ${join(root, 'second')}`)
  await assert.rejects(first.get('before', { r: 2 }), hasCode('BAD_QUORUM'))
  await second.putBucket('single', { r: 1, w: 1 })
  const [here, there] = [first.bucket('single'), second.bucket('single')]
  let requested = 0
  for (const key of keys) await there.put(key, key)
  for (const key of keys) {
    const into = new Uint8Array(32)
    for (const store of [here, there]) {
      assert.equal((await store.get(key))?.text(), key)
      try {
        assert.equal(store.getInto(key, into), key.length)
        assert.equal(textOf(store.getSync(key)), key)
      } catch (error) {
        assert.ok(hasCode('NOT_RESIDENT')(error), String(error))
        requested++
      }
    }
  }
  assert.equal(requested, keys.length, 'Each key has one replica')

  const results = await first.batch([
    { op: 'put', key: 'batched', value: 'yes' },
    { op: 'get', key: 'batched' },
  ])
  assert.equal(textOf(results[1]?.entry?.value), 'yes')
})

test('A reopened member catches up on missed writes, and a leaving member hands over its data (nightly)', async () => {
  const log: string[] = []
  const logger = { ...applicationLogger(log), info: () => {} }
  await using first = await openAt('stays', { peer: '127.0.0.1:0', logger })
  const joinIt = { join: [first.peerAddress!] }
  let second = await openAt('comes and goes', joinIt)
  await until('Both have a replica of every key', () => haveAll([first, second]))
  await second.put('kept', 'by both', { w: 'all' })
  await second.close()
  assert.equal((await first.put('missed', 'meanwhile')).receipt.degraded, true)
  let degraded = 0
  const options = { onDegraded: () => degraded++ }
  await Promise.all([first.get('absent', options), first.has('absent', options), first.list(options).next()])
  const { nodes } = JSON.parse((await sunwise(`status -o json --data-dir ${join(root, 'stays')}`)).output)
  const own = nodes.find(({ nodeId }: { nodeId: string }) => nodeId === first.nodeId)
  assert.deepEqual([degraded, own.degradedReads, own.degradedWrites], [3, 3, 1])
  await assert.rejects(
    openAt('comes and goes'),
    hasCode('DIRECTORY_UNUSABLE'),
    "A member's directory cannot be opened as a single store",
  )
  second = await openAt('comes and goes', joinIt)
  try {
    await until(
      'It has what it missed',
      async () => textOf((await second.get('missed', { r: 'all' }))?.value) === 'meanwhile',
    )
    await second.put('last', 'words', { w: 1 })
    await second.leave()
    assert.deepEqual(
      (await first.members()).map(({ nodeId }) => nodeId),
      [first.nodeId],
    )
    assert.equal(textOf((await second.get('last'))?.value), 'words', 'The member forwards requests')
  } finally {
    await second.close()
  }
  // A connection attempt may meet the close of the other node. The log may say so.
  const expected =
    /it closed the connection without a reason| was stopped| does not respond| cannot reach | is not evicted/
  assert.deepEqual(
    log.filter((line) => !expected.test(line)),
    [],
    'The only warnings are about the stop of the other',
  )
  assert.ok(
    log.some((line) => line.includes(`${second.nodeId} was stopped`)),
    log.join('\n'),
  )
  for (const key of ['kept', 'missed', 'last']) assert.ok(first.getSync(key) !== undefined, key)
})

test('An application with a join list waits until "cluster init" founds the cluster (slow)', async () => {
  const port = await unusedPort()
  const address = `127.0.0.1:${port}`
  const opening = openAt('founder', { name: 'app1', site: 'east', peer: address, join: [address] })
  let code = 1
  const terminal = new FakeTerminal()
  const words = ['cluster', 'init', '--data-dir', join(root, 'founder')]
  await until('the node takes the command', async () => {
    code = await runCommandLine(words, terminal, {
      startServer: () => assert.fail('The command must not start a server'),
    })
    return code === 0
  })
  await using store = await opening
  assert.match(terminal.output, /^founded cluster [0-9a-f]{16}/)
  await until('it has its name', async () => (await store.members())[0]!.name === 'app1')
  assert.equal((await store.members())[0]!.site, 'east')
})

test('open() refuses invalid member options, and a start that waits for others can be aborted (slow)', async () => {
  for (const options of [
    { peer: 'nowhere' },
    { join: ['127.0.0.1'] },
    { zone: 'a' },
    { site: 'east' },
    { peer: '127.0.0.1:0', site: 'a b' },
    { peer: '127.0.0.1:0', weight: 0 },
  ]) {
    await assert.rejects(openAt('refused', options), hasCode('BAD_CONFIG'), JSON.stringify(options))
  }
  await assert.rejects(openAt('refused', { peer: '0.0.0.0:0' }), hasCode('ADDRESS_REFUSED'))
  const log: string[] = []
  const giveUp = new AbortController()
  const opening = openAt('given up', { join: ['127.0.0.1:1'], signal: giveUp.signal, logger: applicationLogger(log) })
  await until('It says what it waits for', async () => log.some((line) => line.startsWith('waiting for a cluster')))
  giveUp.abort()
  await assert.rejects(opening, hasCode('ABORTED'))
  await using alone = await openAt('alone')
  await assert.rejects(alone.members(), hasCode('CONFLICT'))
  await assert.rejects(alone.leave(), hasCode('CONFLICT'))
  assert.equal(alone.peerAddress, undefined)
})

test('An application that returns with an empty disk says what it waits for, and gives up (nightly)', async (t) => {
  await using first = await openAt('stays', { peer: '127.0.0.1:0' })
  const setup = { peer: `127.0.0.1:${await unusedPort()}`, join: [first.peerAddress!] }
  await using lost = await openAt('lost', setup)
  await lost.close()
  const printed = t.mock.method(console, 'error', () => {})
  // If its join got far enough, the lost member may have the only copy of a write. It then needs a forced removal.
  const advice = new RegExp(`already has this address.*(\`replaces\`|cluster remove) ${lost.nodeId}`)
  await assert.rejects(openAt('empty', { ...setup, joinTimeoutMs: 8_000 }), { code: 'TIMEOUT', message: advice })
  assert.match(String(printed.mock.calls[0]?.arguments[0]), /^sunwise: waiting (to join|for)/)
  // The same directory and the same port are free again.
  await assert.rejects(openAt('empty', { ...setup, joinTimeoutMs: 0 }), { code: 'TIMEOUT' })
})
