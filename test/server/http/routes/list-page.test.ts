import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { JsonBytes } from '../../../../src/server/http/responses/json-bytes.ts'
import { keyMember } from '../../../../src/server/http/responses/stored-value.ts'
import { appendListed } from '../../../../src/server/http/routes/list-page.ts'

test('appendListed() writes any key as keyMember() does', () => {
  const random = new SeededRandom(1)
  const texts = ['a', '"', '\\', '\n', '\u0001', '\u007f', 'é', '\u2028', '\ufffd', '😀'].map((text) =>
    Buffer.from(text),
  )
  const parts = [...texts, Buffer.of(0xff), Buffer.of(0xc3)]
  for (let left = 2000; left > 0; left--) {
    const key = new Uint8Array(Buffer.concat(Array.from({ length: random.between(1, 4) }, () => random.pick(parts))))
    const json = new JsonBytes()
    appendListed(json, { key, response: undefined })
    assert.equal(json.takeText(), `{${keyMember(key)}}`)
  }
})
