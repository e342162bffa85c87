/** Replies in both versions of RESP, as its specification shows them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { textOf, toBytes } from '../../../src/model/redis/binary-text.ts'
import {
  mapOf,
  nullArray,
  ok,
  Refusal,
  type Reply,
  replyBytes,
  setOf,
  writeReply,
} from '../../../src/model/redis/reply.ts'

/** A reply, its RESP2, and its RESP3 if that differs. A bar stands for CRLF. */
const vectors: readonly [Reply, string, string?][] = [
  [ok, '+OK|'],
  [new Refusal('ERR a\r\n+b'), '-ERR a  +b|'],
  [-(2n ** 63n), ':-9223372036854775808|'],
  [['a\xff', toBytes('b'), 7, []], '*4|$2|a\xff|$1|b|:7|*0|'],
  [null, '$-1|', '_|'],
  [nullArray, '*-1|', '_|'],
  [mapOf(['a', 1]), '*2|$1|a|:1|', '%1|$1|a|:1|'],
  [setOf([1]), '*1|:1|', '~1|:1|'],
  [{ type: 'push', items: [1] }, '*1|:1|', '>1|:1|'],
  [{ type: 'pairs', items: [1, 2] }, '*2|:1|:2|', '*1|*2|:1|:2|'],
  [{ type: 'several', items: [1, 2] }, ':1|:2|'],
  [{ type: 'double', text: '1.5' }, '$3|1.5|', ',1.5|'],
  [{ type: 'verbatim', text: 'a' }, '$1|a|', '=5|txt:a|'],
]

test('writeReply: encodes each type within the size that replyBytes gives', () => {
  for (const [reply, resp2, resp3 = resp2] of vectors) {
    for (const version of [2, 3] as const) {
      const writer = new ByteWriter()
      writeReply(writer, reply, version)
      assert.equal(textOf(writer.written).replaceAll('\r\n', '|'), version === 2 ? resp2 : resp3)
      assert.ok(writer.length <= replyBytes(reply))
    }
  }
})

test('Binary text keeps every byte, at any length', () => {
  for (const length of [0, 12, 13, 8192, 20_000]) {
    const bytes = Uint8Array.from({ length }, (_, at) => at * 7)
    assert.deepEqual([...toBytes(textOf(bytes))], [...bytes])
  }
})
