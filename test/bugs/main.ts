/**
 * Plants all deliberate bugs, or those whose `list:name` matches a regular expression. The report
 * shows why each test failed.
 *
 *   node test/bugs/main.ts ['hints only|^partition-']
 */
import assert from 'node:assert/strict'
import { availableParallelism } from 'node:os'
import { test } from 'node:test'
import { forEachConcurrently } from '../support/concurrency.ts'
import { bugs, testWithBug, testWithoutBug } from './planting.ts'

const pattern = new RegExp(process.argv[2] ?? '')
const chosen = bugs.filter(({ list, name }) => pattern.test(`${list}:${name}`))

test('The named test catches each bug, and passes without it', { concurrency: true }, async (t) => {
  assert.ok(chosen.length > 0, `No bug matches ${pattern}`)
  const onePerTest = new Map(chosen.map((bug) => [bug.test.name, bug]))
  await forEachConcurrently(chosen, availableParallelism(), (bug) => testWithBug(t, bug))
  await forEachConcurrently([...onePerTest.values()], availableParallelism(), (bug) => testWithoutBug(t, bug))
})
