/**
 * A model of one key on three replicas, for the rule of src/model/versions/dot-bounds.ts. Sets, dot
 * sets and bounds are the real ones. Records arrive late, twice or never, and the requests of reads
 * are delayed without limit. Every filter passes the key, which is the worst that false positives
 * can do.
 *
 * The claim: if bounds agree, the replica that did not read has the digest of the record that was
 * read. So each read ends as if both had read.
 */
import { noBytes } from '../../../src/base/bytes.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { isKnownByDots } from '../../../src/engine/storage/record-versions.ts'
import { mergingContentType } from '../../../src/model/versions/content-types.ts'
import { digest, isSameDigest, readDigest } from '../../../src/model/versions/digest.ts'
import { boundsAgree, DotBounds } from '../../../src/model/versions/dot-bounds.ts'
import { DotSet } from '../../../src/model/versions/dot-set.ts'
import { apply, type Mutation } from '../../../src/model/versions/mutation.ts'
import { spreadOf } from '../../../src/model/versions/stability.ts'
import {
  add,
  covers,
  descends,
  emptyVersionSet,
  expire,
  isDeleted,
  join,
  joinVectors,
  joinWithDotSet,
  replace,
  type Vector,
  type VersionSet,
} from '../../../src/model/versions/version-set.ts'
import { contextOf, dotsOf, mutationOf, plainActors, versionOf } from './sets.ts'

/**
 * A run can leave out one condition, to show that the rule needs it. In the comments, which say what
 * goes wrong then, A reads and B confirms.
 */
export const conditions = [
  // Without either of these two, A returns a value that B has replaced.
  'the key is not in memory',
  'the reader has seen the tables',
  // A returns a write that no quorum has, and the next read goes back.
  'the peer has seen the record',
  // Without either of these two, A claims a write that its record does not show.
  'the reader takes its dots before it reads',
  'the reader takes its own dots, not the stable ones',
  // Without any of these three, A reads a value, and its request is delayed. The missed delete
  // arrives, and B purges the tombstone.
  'stable dots may be purged',
  'dots from before a restart may be purged',
  'dots from another dot set may be purged',
  // The dots of a replica that lost data promise records that are gone.
  'a loss withdraws the dots',
  // A value has expired on B only, under the same dot.
  'the record is not a tombstone',
  // Only A knows that an older version was replaced, and a later read of B and C returns that version.
  'the record is not altered',
  // B has removed a sibling for a write that left no dot. Merging buckets do not need this condition.
  'the record has no siblings',
] as const
export type Condition = (typeof conditions)[number]

class Replica {
  readonly name: string
  actor: number
  counter = 0
  memory: VersionSet | undefined
  table = emptyVersionSet
  dots = new DotSet()
  stable: Vector = []
  /** What the shard has published. */
  seen: Vector = []
  forgotten: Vector = []
  /** Whether the replica has lost data. It then takes no part in stability, until an exchange. */
  isResyncing = false

  constructor(actor: number) {
    this.name = 'ABC'[actor]!
    this.actor = actor
  }

  flush(): void {
    this.table = this.set
    this.memory = undefined
  }

  get set(): VersionSet {
    return this.memory ?? this.table
  }

  store(set: VersionSet): void {
    if (set === this.set || (this.set === emptyVersionSet && set.versions.length === 0)) return
    this.memory = set
    for (const { actor, counter } of set.versions) this.dots.add(actor, counter)
  }
}

const [read, unread] = [new DotBounds(), new DotBounds()]

type Read = { readonly reader: Replica; readonly set: VersionSet; readonly seen: Vector }

export class BoundsModel {
  readonly #random: SeededRandom
  readonly #without: Condition | undefined
  readonly #isMerging: boolean
  readonly #replicas = [0, 1, 2].map((actor) => new Replica(actor))
  /** Records that were sent. Clients also take their contexts from them. */
  readonly #sent: VersionSet[] = [emptyVersionSet]
  readonly #mutations: Mutation[] = []
  readonly #reads: Read[] = []
  #actors = 3
  /** No write may have an earlier stamp. */
  #closedUs = 0
  agreements = 0

  constructor(seed: string, without?: Condition) {
    this.#random = new SeededRandom(seed)
    this.#without = without
    this.#isMerging = this.#random.chance(1, 4)
  }

  /** Returns the steps that break the claim, if it is broken. */
  run(count: number): string | undefined {
    const random = this.#random
    const rare = ['duplicate', 'removeSibling', 'expire', 'restart', 'lose', 'purge', 'settle', 'stabilize'] as const
    const usual = ['write', 'deliver', 'send', 'exchange', 'exchange'] as const
    const steps = [...usual, ...rare.filter(() => random.chance(2, 3))]
    const trace: (() => string)[] = []
    for (let left = count; left > 0; left--) {
      const [replica, other] = random.shuffle([...this.#replicas]) as [Replica, Replica]
      const step = left === count ? 'write' : random.pick(steps)
      this.#steps[step](replica, other)
      if (random.chance(3, 4)) replica.flush()
      if (!replica.isResyncing) replica.seen = replica.dots.bases()
      this.#read(replica)
      const [name, sets] = [`${step} ${replica.name} ${other.name}`, this.#replicas.map(({ set }) => set)]
      trace.push(() => `${name}: ${sets.map(textOf).join(' | ')}`)
      const wrong = this.#reads.find((read) => read.reader !== replica && this.#confirmsWrongly(replica, read))
      if (wrong !== undefined)
        return [...trace.map((line) => line()), `${replica.name} confirms ${textOf(wrong.set)}`].join('\n')
    }
    return undefined
  }

  readonly #steps = {
    write: (replica: Replica): void => {
      const random = this.#random
      const past = random.pick([replica.set, random.pick(this.#sent)])
      if (this.#isMerging) return this.#edit(replica, past)
      const isBlind = random.chance(1, 2)
      const isFirstPass = isBlind && random.chance(1, 2)
      const afterUs = Math.max(this.#closedUs, isFirstPass ? 0 : (past.lastBlindStamp?.timeUs ?? 0))
      const mutation = mutationOf({
        ...random.pick([{}, { expiresAtMs: 1 }, { kind: 'delete', operand: noBytes }] as const),
        stamp: { timeUs: afterUs + random.between(1, 100), id: this.#mutations.length + 1 },
        isBlind,
        context: isFirstPass ? undefined : contextOf(past),
      })
      this.#mutations.push(mutation)
      this.#apply(replica, mutation)
    },
    duplicate: (replica: Replica): void => {
      if (this.#mutations.length > 0) this.#apply(replica, this.#random.pick(this.#mutations))
    },
    /** A coordinator removes the client's previous write, which the first replica had not seen. */
    removeSibling: (replica: Replica, other: Replica): void => {
      const both = join(replica.set, other.set)
      if (this.#isMerging || both.versions.length < 2) return
      const dot = both.versions.reduce((a, b) => (a.stamp!.id < b.stamp!.id ? a : b))
      if (both.versions.every(({ stamp }) => stamp!.id === dot.stamp!.id)) return
      this.#sent.push(replace(both, { vector: [], lastBlindStamp: undefined, dot }))
    },
    send: (replica: Replica): void => void this.#sent.push(replica.set),
    deliver: (replica: Replica): void => {
      if (!replica.isResyncing) replica.store(joinWithDotSet(replica.set, this.#random.pick(this.#sent), replica.dots))
    },
    /** Like hash trees, it compares only the dots of versions, and leaves out stable tombstones. */
    exchange: (replica: Replica, other: Replica): void => {
      if (other.isResyncing) return
      replica.stable = other.stable = joinVectors(replica.stable, other.stable)
      const [own, theirs] = [replica, other].map(({ set, stable }) => {
        const isLeftOut = isDeleted(set) && set.versions.every(({ actor, counter }) => covers(stable, actor, counter))
        return digest(isLeftOut ? emptyVersionSet : set, plainActors)
      })
      if (!isSameDigest(own!, theirs!)) replica.store(joinWithDotSet(replica.set, other.set, replica.dots, other.dots))
      replica.dots.join(other.dots)
      replica.isResyncing = false
      if (this.#needs('dots from another dot set may be purged')) replica.forgotten = replica.dots.tops()
    },
    settle: (): void => {
      for (const replica of this.#replicas)
        for (const other of this.#replicas) if (other !== replica) this.#steps.exchange(replica, other)
    },
    stabilize: (replica: Replica): void => {
      if (this.#replicas.some(({ isResyncing }) => isResyncing)) return
      const { everywhere } = spreadOf(this.#replicas.map(({ dots }) => ({ vector: dots.bases() })))
      replica.stable = joinVectors(replica.stable, everywhere)
    },
    expire: (replica: Replica): void => replica.store(expire(replica.set, 1, 0)),
    purge: (replica: Replica): void => {
      this.#steps.stabilize(replica)
      const { set, stable } = replica
      if (!isDeleted(set) || !descends(stable, set.vector)) return
      // The horizon has passed a time once all writes up to it are stable.
      if (this.#isMerging || set.lastBlindStamp !== undefined) {
        if (!this.#replicas.every(({ dots }) => descends(stable, dots.tops()))) return
        this.#closedUs += 1e6
      }
      replica.memory = undefined
      replica.table = emptyVersionSet
    },
    restart: (replica: Replica): void => {
      replica.stable = replica.seen = []
      replica.forgotten = this.#needs('dots from before a restart may be purged') ? replica.dots.tops() : []
    },
    /** A table is damaged, and uncovers an older record. Or the whole disk is lost. */
    lose: (replica: Replica): void => {
      if (this.#replicas.some(({ isResyncing }) => isResyncing)) return
      if (this.#random.chance(1, 2)) replica.table = emptyVersionSet
      Object.assign(replica, { memory: undefined, dots: new DotSet(), actor: this.#actors++, counter: 0 })
      replica.isResyncing = true
      if (this.#needs('a loss withdraws the dots')) replica.seen = replica.forgotten = []
    },
  }

  #read(reader: Replica): void {
    const { set } = reader
    const seen = this.#needs('the reader takes its own dots, not the stable ones') ? reader.seen : reader.stable
    const isNew = !this.#reads.some((read) => read.reader === reader && read.set === set && descends(read.seen, seen))
    if (isNew && set.versions.length > 0 && this.#isKnownByDots(set)) this.#reads.push({ reader, set, seen })
  }

  #apply(replica: Replica, mutation: Mutation): void {
    if (mutation.stamp!.timeUs < this.#closedUs) return
    const dot = { actor: replica.actor, counter: replica.counter + 1 }
    const next = apply(replica.set, mutation, dot, plainActors) as VersionSet
    if (covers(next.vector, dot.actor, dot.counter)) replica.counter++
    replica.store(next)
    this.#sent.push(next)
  }

  #edit(replica: Replica, read: VersionSet): void {
    if (replica.isResyncing) return
    const content = { contentType: mergingContentType, expiresAtMs: this.#random.pick([0, 0, 1]) }
    const joined = joinWithDotSet(replica.set, read, replica.dots)
    replica.store(add({ ...joined, versions: [] }, versionOf(replica.actor, ++replica.counter, content)))
    this.#sent.push(replica.set)
  }

  #needs(condition: Condition): boolean {
    return condition !== this.#without
  }

  #isKnownByDots(set: VersionSet): boolean {
    if (set.versions.length > 1 && !this.#needs('the record has no siblings')) return !isDeleted(set)
    if (set.isAltered && !this.#needs('the record is not altered')) return !isDeleted(set)
    if (isDeleted(set) && !this.#needs('the record is not a tombstone'))
      return !set.isAltered && set.versions.length < 2
    const u8 = encodeSet(set, plainActors)
    return isKnownByDots(u8, new Int32Array(u8.buffer, u8.byteOffset, u8.length >>> 2), 0)
  }

  #confirmsWrongly(peer: Replica, { reader, set, seen }: Read): boolean {
    if (peer.memory !== undefined && this.#needs('the key is not in memory')) return false
    fill(
      read,
      this.#needs('the reader takes its dots before it reads') ? seen : reader.seen,
      this.#needs('the peer has seen the record') ? set.versions : [],
    )
    fill(unread, peer.seen, [
      ...(this.#needs('the reader has seen the tables') ? peer.table.versions : []),
      ...(this.#needs('stable dots may be purged') ? peer.stable : []),
      ...peer.forgotten,
    ])
    if (!boundsAgree(read, unread) || (peer.table !== emptyVersionSet && !this.#isKnownByDots(peer.table))) return false
    this.agreements++
    // A value that the peer has purged has expired by every clock, so the read does not return it.
    if (peer.set === emptyVersionSet && isDeleted(expire(set, 1, 0))) return false
    return !isSameDigest(readDigest(set, plainActors, false), readDigest(peer.set, plainActors, false))
  }
}

function fill(bounds: DotBounds, seen: Vector, highest: Vector): void {
  bounds.clear()
  for (const { actor, counter } of seen) bounds.addActor(actor, 0, counter)
  for (const { actor, counter } of highest) bounds.include(actor, 0, counter)
}

function textOf(set: VersionSet): string {
  const kinds = set.versions.map(({ tombstone, isBlind }) => (tombstone ? ' deleted' : '') + (isBlind ? ' blind' : ''))
  const vector = set.vector.map(({ actor, counter }) => `${actor}.${counter}`)
  return `${dotsOf(set).map((dot, at) => dot + kinds[at])} {${vector}}${set.isAltered ? ' altered' : ''}`
}
