import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { hasArity, keysOf } from '../../../src/model/redis/command.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { hashContentType, setContentType } from '../../../src/model/versions/collection-format.ts'
import { scale, seed } from '../../tier.ts'
import { Database } from './database.ts'
import { randomArgs } from './random-commands.ts'

const hostile = [
  '-4611686018427387904',
  '4611686018427387904',
  '-9223372036854775808',
  '4294967296',
  '1e4000',
  'constructor',
  '',
]
const fragments = [
  '{',
  '}',
  '[',
  ']',
  '"a"',
  '"',
  ':',
  ',',
  '\\',
  '\\ud800',
  '1',
  'null',
  'é',
  '{}',
  '[]',
  '{"a":"1"}',
  '["a"]',
]

test('No arguments and no stored bytes make a command throw, or use a key that it does not declare (slow)', () => {
  const random = new SeededRandom(seed)
  const commands = [...dataCommands.values()]
  const database = new Database()
  database.valueBytesMax = 200
  for (let round = 0; round < 15_000 * scale; round++) {
    const command = random.pick(commands)
    const args = randomArgs(random, command).map((arg, at) =>
      at > 1 && random.chance(1, 6) ? random.pick(hostile) : arg,
    )
    if (!hasArity(command, args)) continue
    const keys = keysOf(command, args)
    if (keys.length > 0 && random.chance(1, 4)) {
      const garbage = Array.from({ length: random.below(5) }, () => random.pick(fragments)).join('')
      database.put(random.pick(keys), random.pick([hashContentType, setContentType, 'image/png']), garbage)
    }
    const line = JSON.stringify(args)
    const keyspace = database.keyspace((key) => {
      assert.ok(keys.includes(key), line)
      return database.contents.get(key)
    })
    assert.notEqual(database.run(args, keyspace), undefined, line)
    for (const [key, content] of keyspace.changes) {
      assert.ok(command.role === 'write' && keys.includes(key), line)
      assert.ok(Number.isSafeInteger(content?.expiresAtMs ?? 0), line)
    }
  }
})
