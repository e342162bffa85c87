/** Damaged frames at a real node. With SUNWISE_TEST_SCALE=100 they are a million. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { testLog } from '../../support/event-log.ts'
import { commandText, type Resp, RespClient, startRedisServer } from '../../support/redis.ts'
import { within } from '../../support/wait.ts'
import { cases, scale, seed } from '../../tier.ts'

const writes = ['SET k changed', 'DEL k', 'INCRBY n 5', 'MSET k 1 {k}n 2', 'FLUSHDB SYNC', 'EXPIRE k 0'].map((line) =>
  line.split(' '),
)
const badLengths = ['-1', '', 'x', '1.0', ' 1', '+1', '4294967296', '536870912', '9'.repeat(30)]

/** Returns a write that is damaged so that it is not a command. `closes`: the damage is in its framing. */
function damagedFrame(random: SeededRandom): { readonly text: string; readonly closes: boolean } {
  const pick = <Item>(items: readonly Item[]): Item => items[random.u32() % items.length]!
  const junk = (): string =>
    String.fromCharCode(...Array.from({ length: 1 + (random.u32() % 30) }, () => random.u32() & 0xff))
  const args = pick(writes)
  const kind = random.u32() % 16
  if (kind < 6) return { text: commandText([`${args[0]}${junk()}\0`, ...args.slice(1)]), closes: false }
  if (kind < 9) return { text: commandText([pick(['SET', 'INCRBY', 'MSET', 'EXPIRE']), junk()]), closes: false }
  if (kind < 12)
    return { text: commandText([pick(['SET', 'INCRBY', 'EXPIRE']), 'n', `x${junk()}`, `?${junk()}`]), closes: false }
  const lines = commandText(args).split('\r\n')
  const at = 1 + 2 * (random.u32() % args.length)
  if (kind === 12) lines[0] = `*${pick(badLengths)}`
  else if (kind === 13) lines[at] = `$${pick(badLengths)}`
  else if (kind === 14) lines[at] = `${pick([...':+-*_%\0'])}${junk()}`
  else lines[at + 1] += `!${junk()}`
  return { text: lines.join('\r\n'), closes: true }
}

const isError = (reply: Resp): boolean => /^ERR /.test((reply as { error?: string } | null)?.error ?? '')

test('Redis port: damaged frames get errors, and change nothing (slow)', { timeout: 60_000 * scale }, async (t) => {
  const log: string[] = []
  // On a busy machine, slow requests would be logged too.
  const server = await startRedisServer({ logger: testLog(log), slowRequestMs: Limits.timeoutMsMax })
  t.after(() => server.close())
  using witness = await RespClient.connect(server.port)
  await Promise.all([witness.call('SET', 'k', 'kept'), witness.call('SET', 'n', '1')])
  const logged = log.length
  let left = cases(10_000)
  const attack = async (random: SeededRandom): Promise<void> => {
    while (left > 0) {
      const frames = [damagedFrame(random)]
      while (!frames.at(-1)!.closes) frames.push(damagedFrame(random))
      left -= frames.length
      using client = await RespClient.connect(server.port)
      client.write(frames.map(({ text }) => text).join(''))
      for (const { text } of frames) assert.ok(isError(await client.next()), `seed ${seed}: ${JSON.stringify(text)}`)
      await within('the connection closes', client.closed)
    }
  }
  await Promise.all([1, 2, 3, 4, 5, 6, 7, 8].map((each) => attack(new SeededRandom(`${seed} ${each}`))))
  assert.deepEqual([await witness.call('MGET', 'k', 'n'), await witness.call('TTL', 'k')], [['kept', '1'], -1])
  assert.deepEqual(await witness.call('DBSIZE'), 2)
  // A length that only Sunwise finds too large is a refusal, which the operator must see.
  const isRefusal = (line: string): boolean => /^Refused [A-Z]+ .*: too large\./.test(line)
  assert.deepEqual(
    log.slice(logged).filter((line) => !isRefusal(line)),
    [],
  )
})

test('Redis port: an HTTP request closes the connection before its body runs (slow)', async (t) => {
  const server = await startRedisServer()
  t.after(() => server.close())
  using browser = await RespClient.connect(server.port)
  browser.write('POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\nSET k 1\r\n')
  assert.deepEqual(await browser.next(), { error: 'ERR Protocol error: this port speaks Redis, not HTTP' })
  await within('the connection closes', browser.closed)
  using client = await RespClient.connect(server.port)
  assert.equal(await client.call('GET', 'k'), null)
})
