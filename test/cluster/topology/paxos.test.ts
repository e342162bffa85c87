/** Tests that Paxos agrees despite network faults and crashes, and makes progress once they stop. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import {
  comparePaxosBallots,
  majorityOf,
  newVoter,
  type PaxosRequest,
  type PaxosResponse,
  Proposer,
  type VoterState,
  vote,
} from '../../../src/cluster/topology/paxos.ts'
import { scale } from '../../tier.ts'

type Flight =
  | { readonly kind: 'request'; readonly from: string; readonly to: string; readonly request: PaxosRequest<string> }
  | { readonly kind: 'response'; readonly from: string; readonly to: string; readonly response: PaxosResponse<string> }

type Voting = (state: VoterState<string>, request: PaxosRequest<string>) => ReturnType<typeof vote<string>>

/** Runs voters and proposers over a network that loses, repeats and reorders messages. Returns all decisions. */
function run(
  seed: number,
  voting: Voting = vote,
): { readonly decisions: ReadonlySet<string>; readonly deliveries: number } {
  const random = new SeededRandom(seed)
  const voters = Array.from({ length: random.pick([1, 2, 3, 3, 5]) }, (_, index) => `voter ${index}`)
  const isMajority = ({ size }: ReadonlySet<string>): boolean => size >= majorityOf(voters.length)
  const states = new Map(voters.map((voter) => [voter, newVoter<string>()]))
  const proposers = new Map(
    Array.from({ length: random.between(1, 3) }, (_, index) => {
      const name = `proposer ${index}`
      return [name, new Proposer<string>(name, isMajority, `value of ${name}`)] as const
    }),
  )
  const flights: Flight[] = []
  const decisions = new Set<string>()
  let deliveries = 0
  const send = (from: string, request: PaxosRequest<string>): void => {
    for (const to of voters) flights.push({ kind: 'request', from, to, request })
  }
  const deliver = (loss: boolean): void => {
    const at = random.below(flights.length)
    const flight = flights[at]!
    if (!loss || !random.chance(1, 6)) flights.splice(at, 1)
    if (loss && random.chance(1, 5)) return
    deliveries++
    if (flight.kind === 'request') {
      const { state, response } = voting(states.get(flight.to)!, flight.request)
      // The state is durable before the response. A voter that crashes now forgets nothing and
      // sends no response.
      states.set(flight.to, state)
      if (loss && random.chance(1, 10)) return
      flights.push({ kind: 'response', from: flight.to, to: flight.from, response })
      return
    }
    const proposer = proposers.get(flight.to)!
    if (!proposer.receive(flight.from, flight.response)) return
    if (proposer.decision !== undefined) decisions.add(proposer.decision)
    else send(flight.to, proposer.request!)
  }
  for (let step = 0; step < 400; step++) {
    const name = random.pick([...proposers.keys()])
    const proposer = proposers.get(name)!
    if (proposer.decision === undefined && random.chance(1, 12)) send(name, proposer.begin())
    // A restarted proposer remembers only its counter, so that it never reuses a ballot.
    if (random.chance(1, 60)) {
      proposers.set(name, new Proposer<string>(name, isMajority, `second value of ${name}, ${step}`, proposer.counter))
    }
    if (flights.length > 0) deliver(true)
  }
  // Without faults, each proposer in turn reaches the same decision.
  flights.length = 0
  for (const [name, proposer] of proposers) {
    for (let tries = 0; proposer.decision === undefined; tries++) {
      assert.ok(tries < 4, `${name} reaches a decision (seed ${seed})`)
      send(name, proposer.begin())
      while (flights.length > 0) deliver(false)
    }
    decisions.add(proposer.decision)
  }
  return { decisions, deliveries }
}

test('Paxos: one value is decided despite lost, repeated and reordered messages (slow)', (t) => {
  let deliveries = 0
  for (let seed = 0; seed < 2000 * scale; seed++) {
    const outcome = run(seed)
    assert.equal(outcome.decisions.size, 1, `seed ${seed}: ${[...outcome.decisions]}`)
    deliveries += outcome.deliveries
  }
  t.diagnostic(`${deliveries} messages delivered`)
})

for (const [name, voting] of [
  [
    'takes a value below what it promised',
    (state, request) => vote(request.type === 'accept' ? { ...state, promised: undefined } : state, request),
  ],
  [
    'forgets what it accepted',
    (state, request) => vote(request.type === 'prepare' ? { ...state, accepted: undefined } : state, request),
  ],
  [
    'does not report what it accepted',
    (state, request) => {
      const { state: after, response } = vote(state, request)
      return { state: after, response: response.type === 'promised' ? { ...response, accepted: undefined } : response }
    },
  ],
] as const satisfies readonly (readonly [string, Voting])[]) {
  test(`Paxos: the test finds a voter that ${name}`, () => {
    let wrong = 0
    for (let seed = 0; seed < 2000 && wrong === 0; seed++) if (run(seed, voting).decisions.size > 1) wrong++
    assert.ok(wrong > 0)
  })
}

test('Paxos: a voter responds to each kind of request', () => {
  const first = { counter: 1, proposer: 'a' }
  const second = { counter: 1, proposer: 'b' }
  assert.ok(comparePaxosBallots(first, second) < 0)
  const promised = vote(newVoter<string>(), { type: 'prepare', ballot: second })
  assert.deepEqual(promised.response, { type: 'promised', ballot: second, accepted: undefined })
  const refused = vote(promised.state, { type: 'accept', ballot: first, value: 'x' })
  assert.deepEqual(refused, { state: promised.state, response: { type: 'refused', ballot: first, promised: second } })
  const accepted = vote(promised.state, { type: 'accept', ballot: second, value: 'y' })
  assert.deepEqual(accepted.response, { type: 'accepted', ballot: second })
  const later = { counter: 2, proposer: 'a' }
  assert.deepEqual(vote(accepted.state, { type: 'prepare', ballot: later }).response, {
    type: 'promised',
    ballot: later,
    accepted: { ballot: second, value: 'y' },
  })
  assert.deepEqual([1, 2, 3, 4, 5].map(majorityOf), [1, 2, 2, 3, 3])
})
