/** The limit on work, and the decoded collections that keep honest commands below it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { RedisLimits } from '../../../src/config.ts'
import { hasArity } from '../../../src/model/redis/command.ts'
import { encodeCommandSequence, repliesIn, runCommandSequence } from '../../../src/model/redis/command-sequence.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { isError } from '../../../src/model/redis/reply.ts'
import { WorkCost } from '../../../src/model/redis/work.ts'
import { hashContentType, setContentType, withoutIndex } from '../../../src/model/versions/collection-format.ts'
import { scale, seed } from '../../tier.ts'
import { Database, storedHashOf, storedSetOf } from './database.ts'
import { randomArgs } from './random-commands.ts'

const times = <Item>(count: number, itemAt: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => itemAt(index))

const large = new Database()
large.put('s', setContentType, storedSetOf(times(110_000, String)))
large.put('h', hashContentType, storedHashOf(new Map(times(20_000, (index) => [`field${index}`, '1']))))
large.put('long', setContentType, storedSetOf(times(200, (index) => `${index}${'a'.repeat(4000)}`)))
large.put('text', 'text/plain', 'a'.repeat(1_000_000))

/** Runs commands as a transaction, or as a part of a pipeline. It stores nothing. */
function run(lines: readonly string[], { mayStop = false, isHeavy = true } = {}) {
  const calls = lines.map((line) => line.split(' ')).map((args) => ({ command: dataCommands.get(args[0]!)!, args }))
  const commandSequence = encodeCommandSequence({
    version: 2,
    seed,
    valueBytesMax: large.valueBytesMax,
    mayStop,
    isHeavy,
    calls,
  })
  const { output, changes, workUnits } = runCommandSequence(commandSequence, large.nowMs, (key) =>
    large.contents.get(key),
  )!
  return { replies: repliesIn(output), changes, workUnits }
}

test('Work: many commands on a large collection cost about as much as one (slow)', () => {
  const cases = [
    { one: ['srem s 0'], many: times(90, (index) => `srem s ${index}`) },
    { one: ['sintercard 1 s'], many: [`sintercard 100${' s'.repeat(100)}`] },
    { one: ['hset h a 1'], many: times(90, () => ['hincrby h a 1', 'expire h 60', 'type h', 'hlen h']).flat() },
  ]
  for (const { one, many } of cases) {
    for (const mayStop of one[0]!.startsWith('srem') ? [false, true] : [false]) {
      const { replies, workUnits } = run(many, { mayStop })
      assert.equal(replies.filter((reply) => !isError(reply)).length, many.length, many[0]!)
      assert.ok(workUnits < 1.05 * run(one).workUnits, many[0]!)
    }
  }
})

test('Work: a read of one field does not grow with the collection', () => {
  large.put('small h', hashContentType, storedHashOf([['field7', '1']]))
  large.put('small s', setContentType, storedSetOf(['7']))
  const lines = ['hget h field7', 'hget h none', 'hmget h field7', 'hexists h field7', 'hstrlen h field7', 'hlen h']
  for (const line of [...lines, 'sismember s 7', 'smismember s none', 'scard s']) {
    const [name, key, ...rest] = line.split(' ') as [string, string]
    const keyspace = large.keyspace()
    keyspace.run(dataCommands.get(name)!, [name, `small ${key}`, ...rest])
    // A binary search takes at most 17 steps here, and each compares at most the name.
    const searchUnitsMax = 17 * (WorkCost.comparison + '"field7"'.length)
    assert.ok(run([line]).workUnits <= keyspace.work.units + searchUnitsMax, line)
  }
})

test('Work: random members, and the difference of a small set, do not decode a large collection', () => {
  large.put('few', setContentType, storedSetOf(['7', 'none']))
  for (const line of ['srandmember s', 'srandmember s -5', 'hrandfield h 5 withvalues', 'sdiff few s']) {
    const { replies, workUnits } = run([line])
    assert.ok(replies.length === 1 && !isError(replies[0]!) && workUnits < 5000, `${line}: ${workUnits}`)
  }
  assert.deepEqual(large.run('sdiff few s'), ['none'])
  assert.ok(run(times(50, () => 'spop s')).workUnits < 1.05 * run(['srem s 7']).workUnits)
})

test('Work: a transaction can pop each member of a set', () => {
  large.put('popped', setContentType, storedSetOf(times(3000, String)))
  const { replies, changes, workUnits } = run(times(3000, () => 'spop popped'))
  assert.deepEqual([replies.length, [...changes]], [3000, [['popped', undefined]]])
  assert.ok(workUnits < 3000 * 1000, `${workUnits}`)
})

test('Work: a read of all fields looks up none of them', () => {
  const bytes = large.contents.get('h')!.value.length
  // Each of the fields and values is decoded, and put into the reply.
  assert.ok(run(['hgetall h']).workUnits < 2 * 40_000 * WorkCost.member + 3 * WorkCost.byte * bytes)
})

test('Work: a write of one field costs about one copy of the value', () => {
  for (const line of [
    'hset h field7 2',
    'hset h new 1',
    'hdel h field7',
    'hincrby h field7 1',
    'sadd s new',
    'srem s 7',
  ]) {
    const ratio = run([line]).workUnits / large.contents.get(line.split(' ')[1]!)!.value.length
    assert.ok(ratio > 0.99 && ratio < 1.01, `${line}: ${ratio}`)
  }
})

test('Work: a transaction beyond the limit has no replies, and changes nothing (nightly)', () => {
  const unhashed = times(1000, (index) => String(index).padStart(16_384, 'a')).join(' ')
  const transactions = [
    times(100, () => 'append text a'),
    times(100, () => 'hkeys h'),
    times(100, (index) => `copy text other${index}`),
    times(100, () => ['hincrby h a 1', 'copy h other replace']).flat(),
    times(9000, () => 'incrbyfloat number 1e-4900'),
    [`sscan long 0 match *${'a'.repeat(2000)}b`],
    ['lcs text text'],
    [`sadd other ${unhashed}`],
  ]
  for (const lines of transactions) {
    const { replies, changes, workUnits } = run(['set first 1', ...lines])
    assert.deepEqual([replies.length, changes.size], [0, 0], lines[0]!.slice(0, 30))
    assert.ok(workUnits <= RedisLimits.workUnitsMax)
  }
})

test('Work: a pipeline keeps the commands before the one that exceeds the limit', () => {
  const { replies, changes } = run(['set first 1', 'srem s 0', 'set last 1'], { mayStop: true, isHeavy: false })
  assert.deepEqual([replies.length, [...changes.keys()]], [1, ['first']])
})

test('Commands that share decoded collections act as if each ran alone (slow)', () => {
  const random = new SeededRandom(seed)
  const commands = [...dataCommands.values()].filter(({ name }) => !/rand|spop/.test(name))
  const alone = new Database()
  alone.valueBytesMax = 40
  for (let round = 0; round < 200 * scale; round++) {
    const before = new Map(alone.contents)
    const shared = alone.keyspace((key) => before.get(key))
    const lines: string[] = []
    for (const command of times(40, () => random.pick(commands))) {
      const args = randomArgs(random, command)
      if (!hasArity(command, args)) continue
      lines.push(JSON.stringify(args))
      const own = alone.keyspace()
      assert.deepEqual(shared.run(command, args), own.run(command, args), `Seed ${seed}: ${lines}`)
      alone.store(own)
    }
    const together = new Database()
    for (const [key, content] of before) together.contents.set(key, content)
    together.store(shared)
    assert.deepEqual(together.contents, alone.contents, `Seed ${seed}: ${lines}`)
    for (const { contentType, value } of alone.contents.values())
      assert.ok(withoutIndex(contentType, value).length <= alone.valueBytesMax)
  }
})
