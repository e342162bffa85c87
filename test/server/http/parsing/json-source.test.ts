import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sourceOfMember } from '../../../../src/server/http/parsing/json-source.ts'

test('sourceOfMember() returns the text of the last top-level member with the name', () => {
  for (const [text, expected] of [
    ['{}', ''],
    ['{"a":1e3}', '1e3'],
    [' { "a" : [1, {"b":2}] , "c":3 } ', '[1, {"b":2}]'],
    ['{"a":1,"a":2}', '2'],
    ['{"b":{"a":1},"c":"a"}', ''],
    ['{"b:":"},\\"","\\u0061":"]\\\\"}', '"]\\\\"'],
  ] as const)
    assert.equal(sourceOfMember(text, 'a'), expected, text)
})
