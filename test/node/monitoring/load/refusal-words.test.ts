import assert from 'node:assert/strict'
import { test } from 'node:test'
import { refusalWordsOf } from '../../../../src/node/monitoring/load/refusal-words.ts'

test('Refusal words: the advice for a dropped write fits its protocol', () => {
  const adviceFor = (command: string): string => refusalWordsOf({ reason: 'dropped', command, bucket: 'b' }, []).advice
  for (const command of ['put', 'delete', 'increment', 'batch', 'transaction']) {
    assert.match(adviceFor(command), /^The HTTP client stopped waiting/)
    assert.doesNotMatch(adviceFor(command), /MULTI|replies/)
  }
  for (const command of ['SET', 'HINCRBY']) assert.match(adviceFor(command), /read all its replies.*MULTI/)
})
