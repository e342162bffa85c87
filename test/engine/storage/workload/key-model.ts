/**
 * The model of one key: the states that its writes lead to, in order.
 *
 * A running node shows the last acknowledged state, or that of a pending write. After a stop or a
 * kill, it may also show a later write whose outcome was unknown. After a power cut, it may show
 * any state since the last one that was acknowledged or read as durable. It never shows a refused
 * write.
 */
import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import type { ResolvedBucket } from '../../../../src/model/requests.ts'

/** How a process ended: cleanly, by a kill, or by a power cut. */
export type ProcessEnd = 'stop' | 'process' | 'power'

/** `write` numbers the writes of the whole run. */
type ModelVersion = { readonly write: number; readonly text: string; readonly expiresAtMs: number }

/** The live and expired versions of a key after one write. */
export type KeyState = {
  readonly write: number
  readonly versions: readonly ModelVersion[]
  status: 'pending' | 'acknowledged' | 'unknown' | 'refused'
}

/** Returns the values that have not expired, sorted. */
export const liveTexts = ({ versions }: KeyState, nowMs: number): string[] =>
  versions.flatMap(({ text, expiresAtMs }) => (expiresAtMs > nowMs ? [text] : [])).sort()

export class KeyModel {
  readonly name: string
  readonly bucket: ResolvedBucket
  states: KeyState[] = [{ write: 0, versions: [], status: 'acknowledged' }]
  /** The context and the etag of the last read, each with the last write that the read saw. */
  context: { readonly token: Uint8Array; readonly write: number } | undefined
  etag: { readonly text: string; readonly write: number } | undefined
  /** The last write that must survive a power cut. */
  #durableWrite = 0

  constructor(name: string, bucket: ResolvedBucket) {
    this.name = name
    this.bucket = bucket
  }

  get present(): KeyState {
    return this.states.findLast(({ status }) => status === 'acknowledged')!
  }

  get hasPendingWrite(): boolean {
    return this.states.some(({ status }) => status === 'pending')
  }

  markDurable({ write }: KeyState): void {
    this.#durableWrite = Math.max(this.#durableWrite, write)
  }

  /** Returns the states that the node may show now, or in the first read after a restart. */
  allowed(after?: ProcessEnd): readonly KeyState[] {
    const first = after === 'power' ? this.#durableWrite : this.present.write
    return this.states.filter(({ write, status }) => write >= first && (after !== undefined || status !== 'unknown'))
  }

  /** Returns the allowed states that have the values `seen` at one of the times. Fails if none has. */
  match(allowed: readonly KeyState[], seen: readonly string[], timesMs: readonly number[], when: string): KeyState[] {
    const possible = allowed.filter(({ status }) => status !== 'refused')
    const matching = possible.filter((state) => timesMs.some((ms) => isDeepStrictEqual(liveTexts(state, ms), seen)))
    if (matching.length > 0) return matching
    const describe = (texts: readonly string[]): string => JSON.stringify(texts.map((text) => text.slice(0, 10)))
    const expected = possible.map((state) => describe(liveTexts(state, timesMs[0]!)))
    assert.fail(`${when}, ${this.name} has ${describe(seen)} instead of ${expected.join(' or ')}`)
  }

  /** Continues from the state that a restarted node has shown. */
  restartFrom(state: KeyState): void {
    this.states = [{ ...state, status: 'acknowledged' }]
    this.#durableWrite = state.write
    // Dots that a crash took back may be reused. Old contexts and etags then belong to another
    // history.
    this.context = undefined
    this.etag = undefined
  }
}
