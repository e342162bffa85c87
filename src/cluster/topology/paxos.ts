/**
 * Single-decree Paxos (Lamport, "Paxos Made Simple", 2001): a few voters agree on one value.
 * Several proposers may compete, and messages may be lost, late or repeated. Any node may stop at
 * any time, as long as a voter never forgets its state.
 *
 *   proposer                     voter
 *     prepare(ballot)        ->  promises to refuse lower ballots; returns what it accepted last
 *     accept(ballot, value)  ->  accepts, unless it has promised a higher ballot
 *
 * With a quorum of promises, the proposer proposes the returned value with the highest ballot, or
 * its own value if none was returned. With a quorum of acceptances the value is decided. Any two
 * quorums must have a voter in common (Howard et al., "Flexible Paxos", 2016).
 *
 * The voter is a pure function of its state. The proposer is an object without a thread: it takes
 * responses and returns what to send. Values are opaque; undefined means none.
 */
import { assert } from '../../base/assert.ts'
import type { Infer } from '../../base/shape.ts'
import type {
  acceptedShape,
  ballotShape,
  paxosRequestShape,
  paxosResponseShape,
  voterStateShape,
} from './paxos-shapes.ts'

export type PaxosBallot = Infer<typeof ballotShape>
export type Accepted<Value> = Infer<typeof acceptedShape, Value>
export type VoterState<Value> = Infer<typeof voterStateShape, Value>
export type PaxosRequest<Value> = Infer<typeof paxosRequestShape, Value>
export type PaxosResponse<Value> = Infer<typeof paxosResponseShape, Value>

export function comparePaxosBallots(a: PaxosBallot, b: PaxosBallot): number {
  if (a.proposer === b.proposer) return a.counter - b.counter
  return a.counter - b.counter || (a.proposer < b.proposer ? -1 : 1)
}

export function newVoter<Value>(): VoterState<Value> {
  return { promised: undefined, accepted: undefined }
}

/**
 * Handles a request. The caller must make the new state durable before it sends the response. A
 * refusal or a repeated `prepare` returns the same state object.
 */
export function vote<Value>(
  state: VoterState<Value>,
  request: PaxosRequest<Value>,
): { readonly state: VoterState<Value>; readonly response: PaxosResponse<Value> } {
  const { ballot } = request
  const { promised, accepted } = state
  const order = promised === undefined ? 1 : comparePaxosBallots(ballot, promised)
  // A repeated ballot gets the same response again.
  if (order < 0) return { state, response: { type: 'refused', ballot, promised: promised! } }
  if (request.type === 'prepare') {
    return {
      state: order === 0 ? state : { promised: ballot, accepted },
      response: { type: 'promised', ballot, accepted },
    }
  }
  const isRepeat = accepted !== undefined && comparePaxosBallots(ballot, accepted.ballot) === 0
  return {
    state: isRepeat ? state : { promised: ballot, accepted: { ballot, value: request.value } },
    response: { type: 'accepted', ballot },
  }
}

/** Returns the size of a majority: the other nodes cannot form a quorum. */
export function majorityOf(nodes: number): number {
  return Math.floor(nodes / 2) + 1
}

/** Returns whether the responses of these voters complete a phase. */
export type IsQuorum = (voters: ReadonlySet<string>) => boolean

export class Proposer<Value> {
  readonly #self: string
  readonly #isQuorum: IsQuorum
  readonly #own: Value
  /** Highest counter seen. The current ballot uses `#begunCounter`. */
  #counter: number
  #begunCounter = 0
  #phase: 'idle' | 'preparing' | 'accepting' | 'decided' = 'idle'
  readonly #promises = new Map<string, Accepted<Value> | undefined>()
  readonly #acceptances = new Set<string>()
  #value: Value | undefined

  /**
   * `own` is proposed unless another value may already be decided. `counter` must be at least that
   * of every ballot this proposer has used before.
   */
  constructor(self: string, isQuorum: IsQuorum, own: Value, counter = 0) {
    this.#self = self
    this.#isQuorum = isQuorum
    this.#own = own
    this.#counter = counter
  }

  /** The decided value, or undefined. */
  get decision(): Value | undefined {
    return this.#phase === 'decided' ? this.#value : undefined
  }

  get counter(): number {
    return this.#counter
  }

  /** Abandons the current ballot and starts one above all it has seen. Returns the request to send to every voter. */
  begin(): PaxosRequest<Value> {
    assert(this.#phase !== 'decided', 'A decision must never change')
    this.#begunCounter = ++this.#counter
    this.#phase = 'preparing'
    this.#promises.clear()
    this.#acceptances.clear()
    return { type: 'prepare', ballot: this.#ballot() }
  }

  /**
   * The request to send to every voter now, or to resend if responses may have been lost.
   * Undefined: nothing to send.
   */
  get request(): PaxosRequest<Value> | undefined {
    if (this.#phase === 'preparing') return { type: 'prepare', ballot: this.#ballot() }
    if (this.#phase === 'accepting') return { type: 'accept', ballot: this.#ballot(), value: this.#value as Value }
    return undefined
  }

  /**
   * Takes a voter's response and ignores stale ones. Returns true if there is a new request to
   * send, or if the value is now decided.
   */
  receive(voter: string, response: PaxosResponse<Value>): boolean {
    if (this.#phase === 'decided') return false
    if (response.type === 'refused') {
      this.#counter = Math.max(this.#counter, response.promised.counter)
      if (comparePaxosBallots(response.ballot, this.#ballot()) === 0) this.#phase = 'idle'
      return false
    }
    if (comparePaxosBallots(response.ballot, this.#ballot()) !== 0) return false
    if (response.type === 'promised') {
      if (this.#phase !== 'preparing') return false
      this.#promises.set(voter, response.accepted)
      if (!this.#isQuorum(new Set(this.#promises.keys()))) return false
      this.#value = this.#chosen()
      this.#phase = 'accepting'
      return true
    }
    if (this.#phase !== 'accepting') return false
    this.#acceptances.add(voter)
    if (!this.#isQuorum(this.#acceptances)) return false
    this.#phase = 'decided'
    return true
  }

  #ballot(): PaxosBallot {
    return { counter: this.#begunCounter, proposer: this.#self }
  }

  /** Returns the value to propose. A value that may already be decided must be proposed again. */
  #chosen(): Value {
    let highest: Accepted<Value> | undefined
    for (const accepted of this.#promises.values()) {
      if (accepted === undefined) continue
      if (highest === undefined || comparePaxosBallots(accepted.ballot, highest.ballot) > 0) highest = accepted
    }
    return highest === undefined ? this.#own : highest.value
  }
}
