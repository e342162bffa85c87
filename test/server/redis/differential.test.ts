/** Sends the same random commands to Sunwise and to a real `redis-server`, and compares the replies. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { inspect } from 'node:util'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { randomArgs } from '../../model/redis/random-commands.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { lacksProgram, programPath } from '../../support/facilities.ts'
import { type Resp, RespClient, startRedisServer } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { TestProcess } from '../../support/test-process.ts'
import { unusedPort } from '../../support/unused-port.ts'
import { until } from '../../support/wait.ts'
import { cases, seed } from '../../tier.ts'

type Args = readonly string[]

const commands = [...dataCommands.values()]
/** Without more of these, most keys would be missing. */
const fillers = ['set', 'hset', 'sadd'].map((name) => dataCommands.get(name)!)
/** After these, the two servers may have different values. */
const diverging = /^(?:spop|h?incrbyfloat)$/
/** These reply with members or fields that each server chooses at random. */
const sampling = /^(?:spop|srandmember|hrandfield)$/
const nameOf = (args: Args): string => args[0]!.toLowerCase()

function draw(random: SeededRandom): Args {
  const args = randomArgs(random, random.pick(random.chance(1, 5) ? fillers : commands))
  // Redis must return all members at once, too.
  if (nameOf(args) === 'sscan') args.push('count', '1000')
  // Redis has this option since 7.4.
  return args.filter((arg) => arg.toLowerCase() !== 'novalues')
}

const isList = (reply: Resp): reply is readonly Resp[] => Array.isArray(reply)
const itemsOf = (reply: Resp): string[] => (isList(reply) || reply instanceof Set ? [...reply] : [reply]) as string[]

/** Replaces each text by the same one. */
function shapeOf(reply: Resp): unknown {
  if (reply instanceof Set) return { set: reply.size }
  return isList(reply) ? reply.map(shapeOf) : typeof reply === 'string' ? 'text' : reply
}

function assertAlike(args: Args, ours: Resp, theirs: Resp, message: string): void {
  const name = nameOf(args)
  const equal = (a: unknown, b: unknown): void => assert.deepEqual(a, b, message)
  if (sampling.test(name)) equal(shapeOf(ours), shapeOf(theirs))
  else if (/^s(?:members|inter|union|diff)$/.test(name) && isList(ours) && isList(theirs)) {
    equal(ours.toSorted(), theirs.toSorted())
  } else if (name === 'sscan' && isList(ours) && isList(theirs)) {
    equal([ours[0], itemsOf(ours[1]!).sort()], [theirs[0], itemsOf(theirs[1]!).sort()])
  } else if (/^p?(?:ttl|expiretime)$/.test(name) && typeof theirs === 'number' && theirs > 0) {
    // The servers read their clocks at different moments.
    assert.ok(Math.abs((ours as number) - theirs) <= (name.startsWith('p') ? 30_000 : 30), message)
  } else if (name.endsWith('float') && typeof theirs === 'string' && ours !== theirs) {
    // Redis shows the error of its binary arithmetic, from the 19th digit on.
    assert.ok(theirs.length > 17 && Math.abs(Number(ours) / Number(theirs) - 1) < 1e-12, message)
  } else equal(ours, theirs)
}

/** Returns the members or fields in the reply to a `sampling` command. A field may include its value. */
function sampleIn(args: Args, reply: Resp): string[] {
  const texts = itemsOf(reply)
    .flat()
    .filter((item) => typeof item === 'string')
  if (args.length < 4) return texts
  return texts.flatMap((field, at) => (at % 2 === 0 ? JSON.stringify([field, texts[at + 1]]) : []))
}

/** Returns all that a `sampling` command can choose from. */
async function choicesOf(redis: RespClient, args: Args): Promise<string[]> {
  const name = nameOf(args) === 'spop' ? 'srandmember' : args[0]!
  return sampleIn(args, await redis.call(name, args[1] ?? '', 1000, ...args.slice(3)))
}

function assertSampled(args: Args, ours: Resp, choices: readonly string[]): void {
  const sample = sampleIn(args, ours)
  const message = inspect({ args, sample, choices })
  for (const item of sample) assert.ok(choices.includes(item), message)
  // Only a negative count allows repeats.
  if (Number(args[2]) > 0) assert.equal(new Set(sample).size, sample.length, message)
}

/** Gives Redis the value that Sunwise has after a `diverging` command. */
async function align(redis: RespClient, args: Args, ours: Resp, theirs: Resp): Promise<void> {
  const key = args[1]!
  if (nameOf(args) === 'spop') {
    if (itemsOf(ours).every((member) => typeof member === 'string') && itemsOf(ours).length > 0) {
      await redis.call('sadd', key, ...itemsOf(theirs))
      await redis.call('srem', key, ...itemsOf(ours))
    }
  } else if (typeof ours === 'string') {
    await (args.length === 3 ? redis.call('set', key, ours, 'keepttl') : redis.call('hset', key, args[2]!, ours))
  }
}

const skip = lacksProgram('redis-server')

describe('Sunwise replies like redis-server (slow)', { skip }, () => {
  const held = new AsyncDisposableStack()
  let ports: number[]

  before(async () => {
    const server = await startRedisServer()
    held.defer(() => server.close())
    const port = await unusedPort()
    // In this encoding, Redis keeps the order of fields, and a scan returns all of them.
    const flags = ['--bind', '127.0.0.1', '--port', `${port}`, '--save', '', '--hash-max-listpack-value', '100000']
    const redis = held.use(new TestProcess([programPath('redis-server')!, ...flags], { cwd: temporaryDirectory() }))
    await until('redis-server is ready', () => redis.stdout.includes('Ready to accept'), redis.waiting())
    ports = [server.port, port]
    // The random transactions have keys of one slot, or of several.
    await using client = connect({ endpoints: [`http://127.0.0.1:${server.address.port}`] })
    await client.putBucket('db0', { consistency: 'strong', nonAtomicMulti: true })
  })
  after(() => held.disposeAsync())

  for (const version of [2, 3]) {
    test(`Random commands and transactions have the same replies in RESP${version}`, async (t) => {
      using sunwise = await RespClient.connect(ports[0]!)
      using redis = await RespClient.connect(ports[1]!)
      const both = (args: Args): Promise<[Resp, Resp]> => Promise.all([sunwise.call(...args), redis.call(...args)])
      const random = new SeededRandom(`${seed}/${version}`)
      const succeeded: Record<string, number> = {}
      const recent: Args[] = []
      const check = (args: Args, ours: Resp, theirs: Resp): void => {
        if (recent.push(args) > 20) recent.shift()
        if (!Object.hasOwn(Object(theirs), 'error')) succeeded[nameOf(args)] = 1
        assertAlike(args, ours, theirs, inspect({ recent, ours, theirs }, { depth: 5, breakLength: 120 }))
      }
      const transact = async (): Promise<void> => {
        const drawn = Array.from({ length: random.below(6) }, () => draw(random))
        const queued = drawn.filter((args) => !diverging.test(nameOf(args)))
        for (const [ours, theirs] of await Promise.all([['multi'], ...queued].map(both))) {
          assert.deepEqual(ours, theirs, inspect({ queued, ours, theirs }))
        }
        const [ours, theirs] = await both(['exec'])
        if (!isList(ours) || !isList(theirs)) return assert.deepEqual(ours, theirs, inspect({ queued, ours, theirs }))
        assert.equal(ours.length, theirs.length)
        for (const [index, args] of queued.entries()) check(args, ours[index]!, theirs[index]!)
      }

      for (const reply of await both(['hello', `${version}`])) assert.equal(reply instanceof Map, version === 3)
      for (let round = 0; round < cases(4000); round++) {
        if (random.chance(1, 10)) await transact()
        const args = draw(random)
        const choices = sampling.test(nameOf(args)) ? await choicesOf(redis, args) : undefined
        const [ours, theirs] = await both(args)
        check(args, ours, theirs)
        if (choices !== undefined) assertSampled(args, ours, choices)
        if (diverging.test(nameOf(args))) await align(redis, args, ours, theirs)
      }
      expectCoverage(t, succeeded, [...dataCommands.keys()])
    })
  }
})
