import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until, within } from './wait.ts'

test('within() returns the result, and names the awaited event when the limit has passed', async () => {
  assert.equal(await within('a number', Promise.resolve(5)), 5)
  await assert.rejects(within('a failure', Promise.reject(new Error('broken'))), /^Error: broken$/)
  const never = new Promise(() => {})
  const limited = within('the server responds', never, { limitMs: 40, explain: () => 'its last words' })
  await assert.rejects(limited, /^Error: Waited 40 ms in vain: the server responds\nits last words$/)
})

test('until() returns when the condition holds, and names it when the limit has passed', async () => {
  let polls = 0
  await until('three looks', () => ++polls === 3)
  assert.equal(polls, 3)
  await assert.rejects(
    until('a miracle', () => false, { limitMs: 40 }),
    /in vain: a miracle$/,
  )
  const hung = until('a response', () => new Promise<boolean>(() => {}), { limitMs: 40 })
  await assert.rejects(hung, /in vain: a response$/)
  await assert.rejects(
    until('a look', () => assert.fail('broken')),
    /broken/,
  )
})
