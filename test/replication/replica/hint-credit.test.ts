import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HintCredit } from '../../../src/replication/replica/hint-credit.ts'
import { SimClock } from '../../sim/sim-clock.ts'

test('HintCredit: starts small and grows to its maximum while hints are accepted quickly', () => {
  const clock = new SimClock()
  const credit = new HintCredit(clock)
  const reported: number[] = []
  for (let count = 0; count < 5000; count++) {
    const ended = credit.begin('n1')
    clock.advance(1)
    reported.push(ended(true))
  }
  assert.ok(reported[0]! <= 5)
  assert.ok(reported[100]! < 20, 'Credit grows gradually')
  assert.equal(reported.at(-1), 512)
})

test('HintCredit: halves for refused or slow hints, once per concurrent group, down to one', () => {
  const clock = new SimClock()
  const credit = new HintCredit(clock)
  for (let count = 0; count < 5000; count++) credit.begin('n1')(true)
  const together = Array.from({ length: 30 }, () => credit.begin('n1'))
  for (const ended of together) ended(false)
  assert.equal(credit.window, 256)
  const slow = credit.begin('n1')
  clock.advance(1000)
  assert.equal(slow(true), 128)
  for (let count = 0; count < 50; count++) {
    const ended = credit.begin('n1')
    clock.advance(1000)
    ended(false)
  }
  assert.equal(credit.window, 1)
})

test('HintCredit: nodes with hints share the credit, and some get none if there are too many', () => {
  const clock = new SimClock()
  const credit = new HintCredit(clock)
  for (let count = 0; count < 5000; count++) credit.begin('n1')(true)
  assert.equal(credit.begin('n2')(true), 256)
  let last = -1
  for (let node = 0; node < 600; node++) last = credit.begin(`m${node}`)(true)
  assert.equal(last, 0)
  clock.advance(10_000)
  assert.equal(credit.begin('n1')(true), 512, 'Peers without hints do not share the credit')
})
