/**
 * Turns the events of a server into the differences that an application sees. It remembers the
 * state of each key. So a reset, or a new connection to any node, reports only what has changed
 * meanwhile.
 */
import { keyText } from '../../base/bytes.ts'
import { keyStateOf } from '../../base/key-state.ts'
import type { KeyChange, StreamEvent } from './transport.ts'

const absent = { etag: undefined, siblings: 0 }
const deleted = keyStateOf(absent.etag, absent.siblings)
/** Marks a state that comes from a degraded read. It is reported again when a quorum confirms it. */
const unsure = '?'

export class WatchedKeys {
  /** By binary text. */
  readonly #states = new Map<string, string>()
  readonly #expiries = new Map<string, number>()
  /** The keys that the latest list has not shown yet. */
  #missing = new Set<string>()

  /** `key` is reported even if it has no value. */
  constructor(key: Uint8Array | undefined) {
    if (key !== undefined) this.#states.set(keyText(key), unsure)
  }

  /**
   * Returns the changes that follow from an event. A degraded list proves nothing of the keys that
   * it lacks. Only those that have expired by the wall time `nowMs` are reported.
   */
  take(event: StreamEvent, nowMs = 0): readonly KeyChange[] {
    if (event.type === 'change') return this.#isNew(event) ? [event] : []
    const missing = this.#missing
    this.#missing = new Set(event.type === 'reset' ? this.#states.keys() : [])
    if (event.type === 'reset') return []
    const { isDegraded } = event
    const gone = [...missing].filter((key) => !isDegraded || this.#expiries.get(key)! <= nowMs)
    return gone.flatMap((text) => {
      const key = Uint8Array.from(text, (character) => character.charCodeAt(0))
      return this.take({ type: 'change', key, ...absent, isDegraded, found: undefined })
    })
  }

  #isNew({ key: bytes, etag, siblings, isDegraded, expiresAtMs }: KeyChange): boolean {
    const key = keyText(bytes)
    const state = keyStateOf(etag, siblings)
    const known = this.#states.get(key) ?? deleted
    this.#missing.delete(key)
    if (expiresAtMs === undefined) this.#expiries.delete(key)
    else this.#expiries.set(key, expiresAtMs)
    if (known === state || (isDegraded && known === state + unsure)) return false
    if (state === deleted && !isDegraded) this.#states.delete(key)
    else this.#states.set(key, isDegraded ? state + unsure : state)
    return true
  }
}
