import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AssertionError } from '../../../src/base/assert.ts'
import { Votes } from '../../../src/cluster/coordinator/votes.ts'
import { bitOf, positionsMax } from '../../../src/cluster/masks.ts'
import { ResponseFlag } from '../../../src/engine/frames/response-frame.ts'

const states = ['unasked', 'waiting', 'acks', 'toRetry', 'refused'] as const
type State = (typeof states)[number]
type Transition = { from: State[]; to: State; run: (votes: Votes, position: number) => void }

const transitions: Record<string, Transition> = {
  ask: { from: ['unasked'], to: 'waiting', run: (votes, at) => votes.ask(bitOf(at)) },
  ackUnasked: { from: ['unasked'], to: 'acks', run: (votes, at) => votes.ackUnasked(at, 0) },
  ack: { from: ['waiting'], to: 'acks', run: (votes, at) => votes.ack(at, 0) },
  defer: { from: ['waiting'], to: 'toRetry', run: (votes, at) => votes.defer(at) },
  refuse: { from: ['waiting'], to: 'refused', run: (votes, at) => votes.refuse(at) },
  abandon: { from: ['waiting'], to: 'unasked', run: (votes, at) => votes.abandon(bitOf(at)) },
  forget: { from: ['acks', 'toRetry'], to: 'unasked', run: (votes, at) => votes.forget(bitOf(at)) },
}
const paths: Record<State, string[]> = {
  unasked: [],
  waiting: ['ask'],
  acks: ['ask', 'ack'],
  toRetry: ['ask', 'defer'],
  refused: ['ask', 'refuse'],
}

const statesAt = (votes: Votes, position: number): State[] =>
  states.filter((state) => (state === 'unasked' ? ~votes.asked : votes[state]) & bitOf(position))

test('Votes: in all states of two replicas, a transition moves only its replica, or throws and moves none', () => {
  const last = positionsMax - 1
  for (const own of states)
    for (const other of states)
      for (const [name, { from, to, run }] of Object.entries(transitions)) {
        const votes = new Votes()
        for (const step of paths[own]) transitions[step]!.run(votes, last)
        for (const step of paths[other]) transitions[step]!.run(votes, 0)
        const what = `${name} from ${own}, beside ${other}`
        if (from.includes(own)) run(votes, last)
        else assert.throws(() => run(votes, last), AssertionError, what)
        assert.deepEqual([statesAt(votes, last), statesAt(votes, 0)], [[from.includes(own) ? to : own], [other]], what)
      }
})

test('Votes: one replica in the wrong state fails the transition of a whole mask', () => {
  const votes = new Votes()
  votes.ask(0b011)
  votes.ack(0, 0)
  assert.throws(() => votes.ask(0b110), AssertionError)
  assert.throws(() => votes.abandon(0b011), AssertionError)
  assert.throws(() => votes.forget(0b011), AssertionError)
})

test('Votes: the latest ack of a replica says whether it is durable and resyncing', () => {
  const votes = new Votes()
  votes.ackUnasked(0, ResponseFlag.durable | ResponseFlag.resyncing)
  votes.ackUnasked(1, ResponseFlag.durable)
  votes.markResyncing(2)
  assert.deepEqual([votes.durable, votes.resyncing], [0b011, 0b101])
  votes.forget(0b001)
  assert.deepEqual([votes.durable, votes.resyncing], [0b010, 0b101])
  votes.ackUnasked(0, 0)
  assert.deepEqual([votes.durable, votes.resyncing], [0b010, 0b100])
})

test('Votes: a reset needs all calls to have ended, and leaves only the excluded replicas', () => {
  const votes = new Votes()
  votes.ask(0b111)
  votes.ack(0, ResponseFlag.durable | ResponseFlag.resyncing)
  votes.defer(1)
  assert.throws(() => votes.reset(0), AssertionError)
  votes.refuse(2)
  votes.reset(0b1000)
  assert.deepEqual([votes.asked, votes.refused, votes.durable, votes.resyncing], [0b1000, 0b1000, 0, 0])
})
