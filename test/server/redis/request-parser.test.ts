/** Commands in any pieces, and bytes that are not commands. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Args } from '../../../src/model/redis/command.ts'
import { Refusal } from '../../../src/model/redis/reply.ts'
import { InputQueue } from '../../../src/server/input-queue.ts'
import { RespRequestParser } from '../../../src/server/redis/request-parser.ts'
import { fc } from '../../support/property.ts'
import { commandText } from '../../support/redis.ts'

/** Returns the commands in some pieces of input, and then the error if there is one. */
function parsed(pieces: readonly string[], bytesMax = 1 << 20): (Args | string)[] {
  const parser = new RespRequestParser()
  const found: (Args | string)[] = []
  const input = new InputQueue()
  for (const piece of pieces) {
    input.push(Buffer.from(piece, 'latin1'), 0)
    while (!input.isEmpty) {
      const next = parser.next(input.chunk, input.start, bytesMax)
      if (next instanceof Refusal) return [...found, next.text.replace('ERR Protocol error: ', '')]
      if (next !== undefined) input.skip(parser.inputBytes)
      else if (!input.join()) break
      if (next?.count) found.push(next.toTexts())
    }
  }
  return found
}

const binary = fc.string({ unit: fc.constantFrom('\r', '\n', '$', '*', '1', 'a', '\xff', '\0'), maxLength: 20 })

test('RequestParser: finds the same commands wherever the input is cut', () => {
  const commands = fc.array(fc.array(binary, { minLength: 1, maxLength: 5 }), { maxLength: 6 })
  fc.assert(
    fc.property(commands, fc.integer({ min: 1, max: 40 }), (sent, pieceBytes) => {
      const pieces =
        sent
          .map(commandText)
          .join('')
          .match(new RegExp(`[^]{1,${pieceBytes}}`, 'g')) ?? []
      assert.deepEqual(parsed(pieces), sent)
    }),
  )
})

test('RequestParser: splits inline commands, and skips empty ones', () => {
  assert.deepEqual(parsed(['PING\r\n\r\n*0\r\n  set k "a b\\x41\\n\\""', " 'it\\'s' \"\"\n"]), [
    ['PING'],
    ['set', 'k', 'a bA\n"', "it's", ''],
  ])
})

test('RequestParser: says what is wrong, without waiting for an announced length', () => {
  const errors = {
    '*x\r\n': 'invalid multibulk length',
    '*2147483647\r\n': 'invalid multibulk length',
    '*1\r\n+a\r\n': "expected '$', got '+'",
    '*1\r\n$-1\r\n': 'invalid bulk length',
    '*1\r\n$999999999999\r\n': 'invalid bulk length',
    '*1\r\n$536870912\r\n': 'invalid bulk length: a command may have at most 1048576 bytes',
    '*1\r\n$1\r\nab\r\n': 'a bulk string does not end where its length says',
    'get "a\r\n': 'unbalanced quotes in request',
    'get "a"b\r\n': 'unbalanced quotes in request',
    'GET / HTTP/1.1\r\n': 'this port speaks Redis, not HTTP',
    ['a'.repeat(70_000)]: 'too big inline request',
  }
  for (const [input, error] of Object.entries(errors)) assert.deepEqual(parsed([input]), [error])
})

test('RequestParser: many empty arguments count towards the size of a command', () => {
  assert.equal(parsed([commandText(Array(100).fill(''))], 4000)[0]!.length, 100)
  assert.deepEqual(parsed([commandText(Array(200).fill(''))], 4000), ['invalid multibulk length'])
})
