/**
 * Two sites count on one key, and send its expiry as a command of its own. Their states arrive
 * late, so windows end and begin before the other site knows. In Redis such a counter always
 * expires.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import {
  type Edit,
  type Edited,
  fieldIncrement,
  noEdit,
  noIdentity,
} from '../../../../src/model/versions/merging/edit.ts'
import { StateEditor } from '../../../../src/model/versions/merging/editor.ts'
import { isExpired } from '../../../../src/model/versions/merging/expiry.ts'
import { actorNameOf, encodeState, stateOf } from '../../../../src/model/versions/merging/state-codec.ts'
import { StateView } from '../../../../src/model/versions/merging/view.ts'
import { add, emptyVersionSet, join, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { scale, seed } from '../../../tier.ts'
import { versionOf } from '../sets.ts'

const windowMs = 100
let nowMs = 0

class Site {
  readonly #actor: number
  #counter = 0
  set = emptyVersionSet
  /** Records on their way to the other site. */
  readonly sent: VersionSet[] = []
  /** The next steps of the site's clients. */
  readonly steps: (() => void)[] = []

  constructor(actor: number) {
    this.#actor = actor
  }

  /** Like PEXPIRETIME: -2 without a key, and -1 without an expiry. */
  get expiry(): number {
    const state = stateOf(this.set, nowMs)!
    return isExpired(state, nowMs) || new StateView(state).type === undefined ? -2 : state.expiry.atMs || -1
  }

  edit(edit: Partial<Edit>): Edited {
    const state = stateOf(this.set, nowMs)!
    const dot = { actor: actorNameOf(this.#actor, 0), counter: this.#counter++ }
    const times = { readStampUs: state.stampUs, nowMs, closedMs: 0, horizonMs: 0 }
    const editor = new StateEditor(state, { dot, ...times, isReplicated: true, valueBytesMax: 1000 })
    const write = { ...noIdentity, edit: { ...noEdit, ...edit }, timeUs: 1000 * nowMs, firstMs: nowMs, isRepeat: false }
    const [outcome] = editor.apply({ receiver: noIdentity, writes: [write] })
    const version = versionOf(this.#actor, this.#counter, { value: encodeState(state, editor.hasValue) })
    this.set = add({ ...this.set, versions: [] }, version)
    this.sent.push(this.set)
    return outcome as Edited
  }

  /** EXPIRE first reads the key, and then edits it. */
  readonly expire = (): void => {
    const expiresAtMs = nowMs + windowMs
    if (this.expiry !== -2) this.steps.push(() => this.edit({ setsExpiry: true, expiresAtMs }))
  }

  step(): void {
    nowMs++
    this.steps.shift()?.()
  }
}

const limiters: Record<string, (site: Site, total: bigint) => unknown> = {
  'at the total 1': (site, total) => total === 1n && site.steps.push(site.expire),
  'if TTL finds none': (site) => site.steps.push(() => site.expiry < 0 && site.steps.push(site.expire)),
}

for (const [name, afterIncrement] of Object.entries(limiters)) {
  test(`Merging: a counter of two sites ends if it gets its expiry ${name} (slow)`, () => {
    for (let run = 0; run < 10_000 * scale; run++) {
      const random = new SeededRandom(`${seed} ${run}`)
      const sites = [new Site(1), new Site(2)]
      nowMs = 1000
      for (let left = random.between(4, 50); left > 0; left--, nowMs++) {
        const [site, other] = random.shuffle([...sites]) as [Site, Site]
        const draw = random.below(8)
        if (draw < 2)
          afterIncrement(site, site.edit({ type: 'string', fields: new Map([['', fieldIncrement(1n)]]) }).totals[0]!)
        else if (draw < 5) site.step()
        else if (draw < 7) site.set = join(site.set, other.sent.shift() ?? emptyVersionSet)
        else nowMs += random.pick([0.6, 0.9, 1.2]) * windowMs
      }
      for (const site of sites) while (site.steps.length > 0) site.step()
      sites[0]!.set = join(sites[0]!.set, sites[1]!.set)
      assert.notEqual(sites[0]!.expiry, -1, `The seed is "${seed} ${run}"`)
    }
  })
}
