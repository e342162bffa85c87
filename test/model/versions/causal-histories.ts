/**
 * A reference model for version sets. A few replicas run real version sets. For each replica, the
 * model keeps the explicit set of all writes that it has seen, and for each write the set of writes
 * in its past. A replica must show exactly the maximal elements of the writes it has seen. The
 * model uses no vectors and no dots.
 *
 * Sets of writes are bit sets. The id in the stamp of a version is the number of its write. So the
 * model still tells two writes apart if a bug gives them the same dot.
 *
 * Blind writes and duplicates have their own model: stamped-writes.test.ts.
 */
import { AssertionError } from '../../../src/base/assert.ts'
import { isSameBytes } from '../../../src/base/bytes.ts'
import { digest, digestText } from '../../../src/model/versions/digest.ts'
import { DotSet } from '../../../src/model/versions/dot-set.ts'
import {
  type ActorTable,
  covers,
  emptyVersionSet,
  join,
  joinWithDotSet,
  returnedToWriter,
  type Vector,
  type Version,
  type VersionSet,
} from '../../../src/model/versions/version-set.ts'
import { update, versionOf } from './sets.ts'

/** The functions under test. A planted bug replaces one member. */
export type Components = {
  readonly update: typeof update
  readonly join: typeof join
  readonly joinWithDotSet: typeof joinWithDotSet
  readonly returnedToWriter: typeof returnedToWriter
  /** Whether a replica that lost its state keeps its old actor and restarts its counters at 1. */
  readonly reusesDots: boolean
  /** Whether tombstones are collected before all replicas have them. */
  readonly collectsEarly: boolean
  /** Whether an exchange merges the other dot set without its data. */
  readonly dotSetOverData: boolean
}

export const productComponents: Components = {
  update,
  join,
  joinWithDotSet,
  returnedToWriter,
  reusesDots: false,
  collectsEarly: false,
  dotSetOverData: false,
}

const kinds = [
  ...(['read', 'read', 'put', 'put', 'goOn', 'putOverAll', 'putAsNew', 'delete', 'deleteAll'] as const),
  ...(['send', 'send', 'deliver', 'deliver', 'deliver', 'syncBoth', 'skip', 'forget'] as const),
]
const dotSetKinds = [
  ...(['read', 'read', 'put', 'put', 'goOn', 'putOverAll', 'putAsNew', 'delete', 'delete', 'deleteAll'] as const),
  ...(['send', 'send', 'deliver', 'deliver', 'exchange', 'meet', 'collect', 'collect'] as const),
]
type Kind = (typeof kinds)[number] | (typeof dotSetKinds)[number]

/** Operations on version sets alone. Repeated kinds are more frequent. */
export const plainKinds: readonly Kind[] = kinds
/** Operations with partition dot sets and tombstone collection. */
export const collectingKinds: readonly Kind[] = dotSetKinds

/** One step. The numbers select replica, client, message and key, each modulo their count. */
export type Operation = readonly [kind: Kind, first: number, second: number, third: number]

/** Lets tests check how a planted bug shows. */
export type ViolationKind =
  | 'lost write'
  | 'resurrection'
  | 'false sibling'
  | 'wrong form'
  | 'divergence'
  | 'unlawful join'
  | 'assertion'

export class Violation extends Error {
  override name = 'Violation'
  readonly kind: ViolationKind

  constructor(kind: ViolationKind, detail: string) {
    super(`${kind}: ${detail}`)
    this.kind = kind
  }
}

type Seen = { set: VersionSet; history: bigint }
type Replica = { actor: number; counter: number; keys: Seen[]; dotSet: DotSet }
/** What a client has seen. `own`: its write that the context covers by a dot. */
type Context = { readonly vector: Vector; readonly history: bigint; readonly own?: number | undefined }
type Client = { context: Context | undefined; response: Context | undefined }
type Message = { readonly key: number; readonly set: VersionSet; readonly history: bigint }

const replicaCount = 4
const clientCount = 3
const nothing = 0n

export class CausalHistories {
  readonly #components: Components
  readonly #hasDotSets: boolean
  readonly #keyCount: number
  readonly #replicas: Replica[] = []
  /** By key. */
  readonly #clients: Client[][]
  readonly #messages: Message[] = []
  /** By write: the set of writes in its past, including itself. */
  readonly #pasts: bigint[] = []
  readonly #isDelete: boolean[] = []
  readonly #dots: Version[] = []
  #actorCount = 0
  #collectedCount = 0
  /** By actor: the counter up to which every replica has all dots. Never decreases. */
  readonly #stable = new Map<number, number>()

  constructor(components: Components, hasDotSets: boolean) {
    this.#components = components
    this.#hasDotSets = hasDotSets
    this.#keyCount = hasDotSets ? 3 : 1
    for (let index = 0; index < replicaCount; index++) this.#replicas.push(this.#emptyReplica())
    this.#clients = Array.from({ length: this.#keyCount }, () =>
      Array.from({ length: clientCount }, () => ({ context: undefined, response: undefined })),
    )
  }

  /** Number of keys that were removed because every replica had their tombstones. */
  get collectedCount(): number {
    return this.#collectedCount
  }

  /** Runs one operation and checks its result. Throws a Violation. */
  run([kind, first, second, third]: Operation): void {
    const replica = this.#replicas[first % replicaCount]!
    const other = this.#replicas[second % replicaCount]!
    const key = third % this.#keyCount
    const client = this.#clients[key]![second % clientCount]!
    const held = replica.keys[key]!
    switch (kind) {
      case 'read':
        client.context = { vector: held.set.vector, history: held.history }
        return
      case 'goOn':
        client.context = client.response
        return
      case 'put':
      case 'delete':
        if (client.context !== undefined) {
          client.response = this.#write(replica, key, client.context, kind === 'delete')
        }
        return
      case 'putOverAll':
      case 'deleteAll':
        client.response = this.#write(replica, key, undefined, kind === 'deleteAll')
        return
      case 'putAsNew':
        client.response = this.#write(replica, key, { vector: [], history: nothing }, false)
        return
      case 'send':
        this.#messages.push({ key, ...held })
        return
      case 'deliver':
        // Messages are never removed, so they can arrive repeatedly and out of order.
        if (this.#messages.length > 0)
          this.#merge(replica, this.#messages[(second * 3 + third) % this.#messages.length]!)
        return
      case 'syncBoth': {
        const message = { key, ...held }
        this.#merge(replica, { key, ...other.keys[key]! })
        this.#merge(other, message)
        return
      }
      case 'skip':
        replica.counter += 1 + third
        return
      case 'forget': {
        const fresh = this.#emptyReplica()
        if (this.#components.reusesDots) fresh.actor = replica.actor
        this.#replicas[first % replicaCount] = fresh
        return
      }
      case 'exchange':
        this.#pull(replica, other)
        return
      case 'meet':
        this.#meet()
        return
      case 'collect':
        this.#collect(replica)
        return
    }
  }

  /** Syncs all replicas and checks that they agree with each other and with the whole history. */
  settle(): void {
    this.#meet()
    if (this.#hasDotSets) this.#settleDotSets()
    else this.#settlePlain()
    this.#checkLaws()
  }

  /** Makes every replica pull from every other one, twice, so that all have all writes. */
  #meet(): void {
    for (let round = 0; round < 2; round++) {
      for (const replica of this.#replicas) {
        for (const other of this.#replicas) {
          if (replica === other) continue
          if (this.#hasDotSets) this.#pull(replica, other)
          else this.#merge(replica, { key: 0, ...other.keys[0]! })
        }
      }
    }
  }

  #settlePlain(): void {
    const [first, ...others] = this.#replicas
    for (const other of others) {
      if (form(first!.keys[0]!.set) !== form(other.keys[0]!.set)) {
        throw new Violation('divergence', `${form(first!.keys[0]!.set)} and ${form(other.keys[0]!.set)}`)
      }
    }
    // If no replica lost its state, the first one has now seen every write.
    const all = this.#replicas.reduce((union, replica) => union | replica.keys[0]!.history, nothing)
    if (all !== first!.keys[0]!.history) throw new Violation('divergence', 'a history is not whole')
    const here = digestText(digest(first!.keys[0]!.set, tableOf(1)))
    if (here !== digestText(digest(others[0]!.keys[0]!.set, tableOf(1)))) throw new Violation('divergence', 'digests')
  }

  #settleDotSets(): void {
    for (const replica of this.#replicas) {
      this.#collect(replica)
      for (const [key, { set, history }] of replica.keys.entries()) {
        this.#check(replica, key)
        const isDeleted = writesOf(this.#maximal(history)).every((write) => this.#isDelete[write])
        if (isDeleted && set.versions.length > 0) throw new Violation('wrong form', 'a tombstone that all have stays')
      }
      for (const other of this.#replicas) {
        const [ours, theirs] = [replica, other].map(({ dotSet }) =>
          dotSet.encode({ lowOf: (actor) => actor, highOf: () => 0 }),
        )
        if (!isSameBytes(ours!, theirs!)) throw new Violation('divergence', 'dot sets differ after exchanges')
      }
    }
  }

  /** Checks the laws of a join on states of this run. */
  #checkLaws(): void {
    const merge = this.#components.join
    const equal = (law: string, left: VersionSet, right: VersionSet): void => {
      if (form(left) !== form(right)) throw new Violation('unlawful join', `${law}: ${form(left)}, ${form(right)}`)
    }
    // After collection, sets can only be merged with a dot set. The laws apply to plain sets.
    const sets = this.#hasDotSets ? [] : this.#messages.map((message) => message.set)
    for (let index = 0; index + 2 < sets.length; index++) {
      const [a, b, c] = [sets[index]!, sets[index + 1]!, sets[index + 2]!]
      equal('idempotent', merge(a, { ...a }), a)
      equal('commutative', merge(a, b), merge(b, a))
      equal('associative', merge(merge(a, b), c), merge(a, merge(b, c)))
      equal('absorbing', merge(merge(a, b), a), merge(a, b))
    }
  }

  #emptyReplica(): Replica {
    const keys = Array.from({ length: this.#keyCount }, () => ({ set: emptyVersionSet, history: nothing }))
    return { actor: this.#actorCount++, counter: 0, keys, dotSet: new DotSet() }
  }

  /** Returns the context of the response. */
  #write(replica: Replica, key: number, context: Context | undefined, isDelete: boolean): Context {
    const held = replica.keys[key]!
    const dot = context?.own === undefined ? undefined : this.#dots[context.own]!
    // If the replica has not received the client's last write, it cannot replace it. The write
    // stays as a sibling.
    const isKnown = dot !== undefined && covers(held.set.vector, dot.actor, dot.counter)
    const past = (context ?? held).history | (isKnown ? this.#pasts[context!.own!]! : nothing)
    const write = this.#pasts.length
    const stamp = { timeUs: write, id: write }
    const version = versionOf(replica.actor, ++replica.counter, { tombstone: isDelete, stamp })
    this.#pasts.push(past | (1n << BigInt(write)))
    this.#isDelete.push(isDelete)
    this.#dots.push(version)
    held.set = this.#components.update(held.set, context?.vector, version, dot)
    held.history |= this.#pasts[write]!
    replica.dotSet.add(version.actor, version.counter)
    this.#check(replica, key)
    return this.#respondTo(write, held)
  }

  /**
   * Returns the context of the response to a write. It must cover the write, but no other value
   * that the replica shows.
   */
  #respondTo(write: number, { set, history }: Seen): Context {
    const written = this.#dots[write]!
    const { vector, dot } = this.#components.returnedToWriter(set, written)
    let covered = nothing
    for (const seen of writesOf(history)) {
      const { actor, counter } = this.#dots[seen]!
      if (covers(vector, actor, counter)) covered |= 1n << BigInt(seen)
    }
    const others = this.#maximal(history) & ~(1n << BigInt(write))
    for (const other of writesOf(others & covered)) {
      if (this.#isDelete[other]) continue
      throw new Violation('lost write', `the response to write ${write} covers write ${other}`)
    }
    const isCovered = (covered & (1n << BigInt(write))) !== nothing
    if (!isCovered && (dot?.actor !== written.actor || dot.counter !== written.counter)) {
      throw new Violation('false sibling', `the response to write ${write} does not cover it`)
    }
    return { vector, history: covered, own: isCovered ? undefined : write }
  }

  #merge(replica: Replica, message: Message): void {
    const held = replica.keys[message.key]!
    const merged = this.#hasDotSets
      ? this.#components.joinWithDotSet(held.set, message.set, replica.dotSet)
      : this.#components.join(held.set, message.set)
    const isNothing = this.#hasDotSets && merged.versions.length === 0
    held.set = isNothing ? emptyVersionSet : merged
    held.history |= message.history
    for (const { actor, counter } of held.set.versions) replica.dotSet.add(actor, counter)
    this.#check(replica, message.key)
  }

  /** Copies all keys and the dot set of another replica. */
  #pull(replica: Replica, from: Replica): void {
    if (replica === from) return
    const dotSet = new DotSet()
    dotSet.join(from.dotSet)
    if (!this.#components.dotSetOverData) {
      for (const [key, held] of from.keys.entries()) this.#merge(replica, { key, ...held })
    }
    replica.dotSet.join(dotSet)
  }

  #collect(replica: Replica): void {
    for (let actor = 0; actor < this.#actorCount; actor++) {
      const least = Math.min(...this.#replicas.map(({ dotSet }) => dotSet.base(actor)))
      this.#stable.set(actor, Math.max(least, this.#stable.get(actor) ?? 0))
    }
    const isStable = ({ actor, counter }: { actor: number; counter: number }): boolean =>
      this.#components.collectsEarly || counter <= this.#stable.get(actor)!
    for (const held of replica.keys) {
      if (!held.set.versions.every((version) => version.tombstone)) continue
      if (held.set.versions.length === 0 || !held.set.vector.every(isStable)) continue
      held.set = emptyVersionSet
      this.#collectedCount++
    }
  }

  /** Returns the writes that are in no other write's past. */
  #maximal(history: bigint): bigint {
    let covered = nothing
    for (const write of writesOf(history)) covered |= this.#pasts[write]! ^ (1n << BigInt(write))
    return history & ~covered
  }

  #check(replica: Replica, key: number): void {
    const { set, history } = replica.keys[key]!
    const expected = this.#maximal(history)
    let returned = nothing
    for (const [index, version] of set.versions.entries()) {
      const write = version.stamp!.id
      const before = set.versions[index - 1]
      if (before !== undefined && (before.actor - version.actor || before.counter - version.counter) >= 0) {
        throw new Violation('wrong form', `versions are not sorted: ${form(set)}`)
      }
      if (version.tombstone !== this.#isDelete[write]) throw new Violation('wrong form', `write ${write} changed`)
      returned |= 1n << BigInt(write)
      if ((expected & (1n << BigInt(write))) !== nothing) continue
      if (this.#hasDotSets && version.tombstone) continue
      const isDeleted = writesOf(history).some(
        (later) =>
          this.#isDelete[later] && later !== write && (this.#pasts[later]! & (1n << BigInt(write))) !== nothing,
      )
      throw new Violation(isDeleted ? 'resurrection' : 'false sibling', `write ${write} in ${form(set)}`)
    }
    for (const write of writesOf(expected & ~returned)) {
      if (this.#hasDotSets && this.#isDelete[write]) continue
      throw new Violation('lost write', `write ${write} is not in ${form(set)}`)
    }
    for (const [index, entry] of set.vector.entries()) {
      if (index > 0 && set.vector[index - 1]!.actor >= entry.actor) {
        throw new Violation('wrong form', `the vector is not sorted: ${form(set)}`)
      }
    }
  }
}

/**
 * Runs `operations` and settles. Returns the first violation, if any. A failed assertion in the
 * code under test counts as a violation. Other errors are rethrown.
 */
export function violationOf(
  operations: readonly Operation[],
  components: Components,
  hasDotSets: boolean,
): Violation | undefined {
  const histories = new CausalHistories(components, hasDotSets)
  try {
    for (const operation of operations) histories.run(operation)
    histories.settle()
  } catch (error) {
    if (error instanceof Violation) return error
    if (error instanceof AssertionError) return new Violation('assertion', error.message)
    throw error
  }
  return undefined
}

/** Returns the writes in a bit set, ascending. */
function writesOf(history: bigint): number[] {
  const writes: number[] = []
  const digits = history.toString(2)
  for (let write = 0; write < digits.length; write++) if (digits[digits.length - 1 - write] === '1') writes.push(write)
  return writes
}

/** Returns a set as text. Equal sets have equal texts. */
export function form(set: VersionSet): string {
  const versions = set.versions.map((version) => {
    const value = version.tombstone ? 'x' : ''
    return `${version.actor}.${version.counter}=${version.stamp!.id}${value}`
  })
  return `{${versions.join(' ')} | ${set.vector.map(({ actor, counter }) => `${actor}:${counter}`).join(' ')}}`
}

function tableOf(seed: number): ActorTable {
  return { highOf: (index) => index * 77 + seed, lowOf: (index) => ~index }
}
