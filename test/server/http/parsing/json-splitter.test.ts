import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type JsonForm, JsonSplitter } from '../../../../src/server/http/parsing/json-splitter.ts'

/** Returns the elements and the faults of a text that arrives in chunks of `chunkBytes`. */
function split(form: JsonForm, text: string, chunkBytes: number): string[] {
  const found: string[] = []
  const splitter = new JsonSplitter(
    form,
    { bytesMax: 16, depthMax: 2, membersMax: 3 },
    { element: (bytes, from, to) => found.push(bytes.toString('utf8', from, to)), fault: (fault) => found.push(fault) },
  )
  const bytes = Buffer.from(text)
  for (let at = 0; at < bytes.length; at += chunkBytes) splitter.push(Buffer.from(bytes.subarray(at, at + chunkBytes)))
  splitter.end()
  return found
}

test('JsonSplitter finds the same elements and faults, wherever the chunks end', () => {
  for (const [form, text, expected] of [
    ['array', '[]', []],
    ['array', '[1 ,true,{"a":[2]}]', ['1', 'true', '{"a":[2]}']],
    ['array', '["a\\"]","\\\\"]', ['"a\\"]"', '"\\\\"']],
    ['array', '{}', ['notArray']],
    ['array', '[1,]', ['1', 'missingElement']],
    ['array', '[1 2]', ['1', 'missingComma']],
    ['array', '[]x', ['textAfterArray']],
    ['array', '[{}', ['{}', 'notClosed']],
    ['array', '[[[[]]]]', ['tooDeep']],
    ['array', '[[1,2,3,4,5]]', ['tooManyMembers']],
    ['lines', '"0123456789abcdef"\n\n{} \n"[[[\n1', ['tooLong', '{}', '"[[[', '1']],
    ['document', ' [1,\n2] ', ['[1,\n2]']],
    ['values', '{\n}[1],\n"a" 1', ['{\n}', '[1]', '"a"', '1']],
    ['values', '{}}{}', ['{}', 'missingElement']],
  ] as const)
    for (const chunkBytes of [1, 2, 3, 100]) assert.deepEqual(split(form, text, chunkBytes), expected, text)
})
