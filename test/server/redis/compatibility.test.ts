/**
 * Runs the cases of https://github.com/tair-opensource/compatibility-test-suite-for-redis. The
 * variable SUNWISE_TEST_REDIS_SUITE has the path of its list of cases.
 */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { connect } from '../../../src/client/connect.ts'
import { keysOf } from '../../../src/model/redis/command.ts'
import { commands } from '../../../src/server/redis/command-table.ts'
import { unsupportedRefusalOf } from '../../../src/server/redis/commands/unsupported.ts'
import { commonSlotOf } from '../../../src/server/redis/slots.ts'
import { type Resp, RespClient, startRedisServer } from '../../support/redis.ts'

type Case = {
  readonly name: string
  readonly command: readonly string[]
  readonly result: readonly Resp[]
  readonly tags?: 'standalone' | 'cluster'
  /** The order within a reply does not count. */
  readonly sort_result?: boolean
  /** The replies are not compared. */
  readonly skipped?: boolean
}

/** The cases of supported commands that fail, each with its reason. */
const exceptions: Readonly<Record<string, string>> = {}

const path = process.env['SUNWISE_TEST_REDIS_SUITE'] ?? ''
const skip = !existsSync(path) && 'the cases are not available: SUNWISE_TEST_REDIS_SUITE names no file'

/** Only cases of unsupported commands have arguments with escapes. */
const argsOf = (line: string): string[] => line.match(/"[^"]*"|\S+/g)!.map((word) => word.replace(/^"(.*)"$/, '$1'))

function commandOf([name, subcommand]: readonly string[]) {
  return commands.get(`${name}|${subcommand}`.toLowerCase()) ?? commands.get(name!.toLowerCase())
}

function isUnsupported(args: readonly string[]): boolean {
  return !commandOf(args) && unsupportedRefusalOf(args[0]!.toLowerCase(), args[1]?.toLowerCase()) !== undefined
}

function needsOneSlot(args: readonly string[]): boolean {
  const command = commandOf(args)
  if (command === undefined || ('acrossSlots' in command && command.acrossSlots !== 'move')) return false
  const keys = keysOf(command, args)
  return keys.length > 1 && commonSlotOf(keys) === undefined
}

const sorted = (reply: Resp): Resp => (Array.isArray(reply) ? reply.map(sorted).sort() : reply)

/** Returns the first reply that is not the expected one. */
async function failureOf(port: number, { command, result, sort_result, skipped }: Case): Promise<string | undefined> {
  using client = await RespClient.connect(port)
  assert.equal(await client.call('flushall'), 'OK')
  // Database 1 allows an MSET across slots. The other cases must show what a database refuses by default.
  if (command.some((line) => /^mset /i.test(line)) && !command.map(argsOf).some(needsOneSlot))
    await client.call('select', 1)
  const normal = sort_result ? sorted : (reply: Resp) => reply
  for (const [index, line] of command.entries()) {
    const reply = await client.call(...argsOf(line))
    const isRight = skipped
      ? !Object.hasOwn(Object(reply), 'error')
      : isDeepStrictEqual(normal(reply), normal(result[index]!))
    if (!isRight) return `${line}: ${JSON.stringify(reply)} instead of ${JSON.stringify(result[index])}`
  }
  return undefined
}

test('Every case of a supported command has the replies of Redis (slow)', { skip }, async (t) => {
  const cases: Case[] = JSON.parse(readFileSync(path, 'utf8'))
  const server = await startRedisServer()
  t.after(() => server.close())
  await using store = connect({ endpoints: [`http://127.0.0.1:${server.address.port}`] })
  await store.putBucket('db1', { consistency: 'strong', nonAtomicMulti: true })
  const groups = new Map<string, { passed: number; total: number }>()
  const failures = new Map<string, string>()
  let unsupported = 0
  let crossSlot = 0
  for (const each of cases) {
    const lines = each.command.map(argsOf)
    if (lines.some(isUnsupported)) unsupported++
    else if (lines.some(needsOneSlot)) {
      assert.match((await failureOf(server.port, each)) ?? '', /CROSSSLOT/, each.name)
      assert.ok(
        cases.some(({ name, tags }) => name === each.name && tags === 'cluster'),
        each.name,
      )
      crossSlot++
    } else {
      const failure = await failureOf(server.port, each)
      if (failure !== undefined) failures.set(each.name, failure)
      const group = (commandOf(each.name.split(' ')) ?? commandOf(lines.at(-1)!))?.group ?? 'unknown'
      const { passed, total } = groups.get(group) ?? { passed: 0, total: 0 }
      groups.set(group, { passed: passed + Number(failure === undefined), total: total + 1 })
    }
  }
  for (const [group, { passed, total }] of groups) t.diagnostic(`${group}: ${passed} of ${total} cases pass`)
  t.diagnostic(`${crossSlot} cases have keys of several slots, and are replaced by their cluster variants`)
  t.diagnostic(`${unsupported} of all ${cases.length} cases use a command that is not supported`)
  assert.ok(groups.size > 0)
  assert.deepEqual([...failures.keys()], Object.keys(exceptions), [...failures.values()].join('\n'))
})
