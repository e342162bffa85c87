import assert from 'node:assert/strict'
import { test } from 'node:test'
import { compatSkip as skip } from '../support/sources.ts'
import { runVitest } from './vitest.ts'

test('The library and the client work under the fake timers of Vitest (nightly)', { skip }, async (t) => {
  assert.equal(await runVitest(t, 'fake-timers.spec.ts'), 1)
})
