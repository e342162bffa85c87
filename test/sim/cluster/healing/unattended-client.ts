/**
 * The clients of a cluster that nobody operates, and the checks of what they were promised. Keys of
 * all kinds of buckets get a few writes each, one after another, and many end with a delete. Few
 * writes per key matter: a later one would hide that an earlier one was lost or came back.
 */
import assert from 'node:assert/strict'
import { emptyRecord } from '../../../../src/engine/storage/portable-record.ts'
import type { QuorumLevel, ReadResponse, WriteOperation, WriteResponse } from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { toBytes } from '../../../support/bytes.ts'
import type { LifecycleCluster, LifecycleNode, Reply } from '../lifecycle/lifecycle-cluster.ts'

/** Each kind of key, with its bucket. `default` keeps siblings. */
const bucketOfKind = { siblings: 'default', lww: 'lww', counter: 'merge', strong: 'strong', strongCounter: 'strong' }
type Kind = keyof typeof bucketOfKind
const kinds = Object.keys(bucketOfKind) as Kind[]

type Write = {
  /** The value of a put, or the amount of an increment. Undefined: a delete. */
  readonly value: string | undefined
  readonly level: QuorumLevel
  /** The siblings that its context replaces. */
  readonly replaces: readonly string[]
  readonly reply: Reply<WriteResponse>
}

type Key = {
  readonly name: string
  readonly kind: Kind
  readonly writes: Write[]
  /** Writes that the key still gets by chance. */
  left: number
  /** When the next write may begin. Infinite during one. */
  nextMs: number
}

const stepMs = 250
const keysMax = 60
/** Longer than any clock offset, so that the order of writes is clear. */
const gapMs = 1200
/** An increment is a power of this, so that the digits of a total show how often each has counted. */
const base = 4

const isCounter = ({ kind }: Key): boolean => kind === 'counter' || kind === 'strongCounter'
const isStrong = ({ kind }: Key): boolean => bucketOfKind[kind] === 'strong'
const mayApply = ({ reply }: Write): boolean => reply.error?.outcome !== 'none'
const isUnknown = (write: Write): boolean => write.reply.result === undefined && mayApply(write)
const valuesOf = ({ values }: ReadResponse): string[] => values.map(({ value }) => Buffer.from(value).toString())

export class UnattendedClient {
  readonly #cluster: LifecycleCluster
  readonly #keys: Key[] = []
  #isStopped = false
  /** Whether a disk was lost or forgotten. Writes that fewer than a majority had may then be lost. */
  mayLoseWeakWrites = false

  constructor(cluster: LifecycleCluster) {
    this.#cluster = cluster
  }

  get writes(): readonly Write[] {
    return this.#keys.flatMap(({ writes }) => writes)
  }

  /** Writes three keys of each kind to all replicas, and then keeps writing at random nodes. */
  start(): void {
    for (let left = 3 * kinds.length; left > 0; left--) this.#write(this.#newKey(0), this.#anyNode()!, 'all', false)
    this.#step()
  }

  /** Changes every key that is not busy at one node, as its clients do while it is cut off. */
  editAt(node: LifecycleNode): void {
    for (const key of this.#idleKeys()) if (!isStrong(key)) this.#write(key, node, 'one', false)
  }

  /** Deletes two thirds of the keys that are not busy, for good. */
  deleteMostAt(node: LifecycleNode): void {
    for (const key of this.#idleKeys()) {
      key.left = 0
      if (this.#cluster.random.chance(2, 3)) this.#write(key, node, 'quorum', true)
    }
  }

  #idleKeys(): Key[] {
    return this.#keys.filter(({ nextMs }) => nextMs <= this.#cluster.events.nowMs)
  }

  #newKey(left: number): Key {
    const { length } = this.#keys
    const key = { name: `key${length}`, kind: kinds[length % kinds.length]!, writes: [], left, nextMs: 0 }
    this.#keys.push(key)
    return key
  }

  #anyNode(): LifecycleNode | undefined {
    return this.#cluster.random.shuffle(this.#cluster.nodes.filter(({ state }) => state === 'serving'))[0]
  }

  #step(): void {
    const { events, random } = this.#cluster
    if (this.#isStopped) return
    events.after(stepMs, () => this.#step())
    if (this.#keys.length < keysMax && random.chance(1, 6)) this.#newKey(random.between(1, 5))
    const [key] = random.shuffle(this.#idleKeys().filter(({ left }) => left > 0))
    const node = this.#anyNode()
    if (key === undefined || node === undefined || random.chance(1, 2)) return
    const isDelete = key.writes.length > 0 && random.chance(--key.left === 0 ? 3 : 1, 5)
    this.#write(key, node, random.pick(['prefer-quorum', 'quorum', 'all'] as const), isDelete)
  }

  /** Reads the key first, for the context of its siblings or to check a strong key. */
  #write(key: Key, node: LifecycleNode, level: QuorumLevel, isDelete: boolean): void {
    const { events } = this.#cluster
    const { starts } = node.sim
    const pause = (): void => {
      key.nextMs = events.nowMs + gapMs
    }
    const send = (found: ReadResponse | undefined): void => {
      const { length } = key.writes
      const value = isDelete ? undefined : isCounter(key) ? `${base ** length}` : `v${length}`
      const hasContext = key.kind === 'siblings'
      const options = { w: isStrong(key) ? 'quorum' : level, context: hasContext ? found?.context : undefined } as const
      const op = isDelete ? 'delete' : isCounter(key) ? 'increment' : 'put'
      const operation: WriteOperation = { op, key: toBytes(key.name), options, ...(value && { value: toBytes(value) }) }
      const reply = node.request<WriteResponse>((done) =>
        node.router().mutate(this.#bucketAt(node, key), operation, (error, response) => {
          done(error, response)
          pause()
        }),
      )
      key.writes.push({ value, level, replaces: hasContext ? valuesOf(found!) : [], reply })
    }
    key.nextMs = Number.POSITIVE_INFINITY
    // A node that is killed never responds.
    events.after(
      20_000,
      () => (node.sim.starts !== starts || !node.sim.isUp) && key.nextMs > events.nowMs + gapMs && pause(),
    )
    if (key.kind !== 'siblings' && !isStrong(key)) return node.sim.actOnLifecycle(() => send(undefined))
    this.#read(key, node, isStrong(key) ? 'quorum' : level, (found) => {
      if (found !== undefined && isStrong(key)) this.#check(key, valuesOf(found))
      // Without a context, a write would replace siblings that it has not seen.
      const isBlind = key.kind === 'siblings' && key.writes.length > 0 && !found?.values.length
      if (found === undefined || isBlind) pause()
      else send(found)
    })
  }

  #read(key: Key, node: LifecycleNode, r: QuorumLevel, done: (found: ReadResponse | undefined) => void): void {
    node.sim.actOnLifecycle(() =>
      node.router().get(this.#bucketAt(node, key), toBytes(key.name), { r }, (_error, found) => done(found)),
    )
  }

  #bucketAt({ sim, topology }: LifecycleNode, { kind }: Key) {
    return sim.node.bucket(topology!.buckets.find(({ name }) => name === bucketOfKind[kind])!.id)!
  }

  /** Stops the clients. Checks what each key reads as, and that every replica has a key with a value. */
  checkAll(members: readonly LifecycleNode[]): void {
    const cluster = this.#cluster
    this.#isStopped = true
    cluster.until('all writes end', () => this.#keys.every(({ nextMs }) => Number.isFinite(nextMs)))
    cluster.until('all hints are delivered', () => members.every(({ sim }) => sim.node.repair.hints.count === 0))
    const unread = new Set(this.#keys)
    const uncopied = new Set<{ readonly key: Key; readonly node: LifecycleNode }>()
    const readAll = (): boolean => {
      for (const key of unread) {
        this.#read(key, cluster.random.pick(members), isStrong(key) ? 'quorum' : 'all', (found) => {
          if (found === undefined || !unread.delete(key)) return
          this.#check(key, valuesOf(found))
          const { old } = cluster.topology!.partitions[partitionOfKey(toBytes(key.name))]!
          for (const node of members)
            if (found.values.length > 0 && old.includes(node.nodeId)) uncopied.add({ key, node })
        })
      }
      return unread.size === 0
    }
    cluster.until('all keys can be read', readAll, 1000)
    const inspectAll = (): boolean => {
      for (const copy of uncopied) {
        const { key, node } = copy
        const bucketId = this.#bucketAt(node, key).id
        node.sim.inspect(bucketId, toBytes(key.name), (set) => set.length > emptyRecord.length && uncopied.delete(copy))
      }
      return uncopied.size === 0
    }
    cluster.until('every key has all its copies', inspectAll, 500)
  }

  /** Whether nothing that happens in a run may undo a write. */
  #isSafe({ reply: { result }, level }: Write, key: Key): boolean {
    if (result === undefined) return false
    return isStrong(key) || !this.mayLoseWeakWrites || (level !== 'one' && !result.receipt.degraded)
  }

  #check(key: Key, values: readonly string[]): void {
    const problem = isCounter(key)
      ? this.#counterProblem(key, Number(values[0] ?? 0))
      : key.kind === 'siblings'
        ? this.#siblingsProblem(key, values)
        : this.#registerProblem(key, values[0])
    if (problem === undefined) return
    const history = key.writes.map(({ value = 'delete', level, reply: { result, error } }) => {
      const outcome = result === undefined ? (error?.outcome ?? 'unknown') : result.receipt.degraded ? 'degraded' : 'ok'
      return `${value} (${level}, ${outcome})`
    })
    assert.fail(`${problem}: the ${key.kind} key ${key.name} reads [${values}] after ${history.join(', ')}`)
  }

  /** The last safe write counts, or a later one, or one whose outcome is unknown. */
  #registerProblem(key: Key, value: string | undefined): string | undefined {
    const last = key.writes.findLastIndex((write) => this.#isSafe(write, key))
    const allowed = key.writes.filter((write, at) => (at >= last ? mayApply(write) : isUnknown(write)))
    if (allowed.some((write) => write.value === value) || (last < 0 && value === undefined)) return undefined
    return key.writes[last]?.value === undefined ? 'deleted value is back' : 'lost write'
  }

  #siblingsProblem(key: Key, values: readonly string[]): string | undefined {
    const safe = key.writes.filter((write) => this.#isSafe(write, key))
    if (safe.some(({ replaces }) => replaces.some((value) => values.includes(value)))) return 'deleted value is back'
    const mayBeReplaced = key.writes.filter(mayApply).flatMap(({ replaces }) => replaces)
    const isLost = ({ value }: Write): boolean => value !== undefined && ![...values, ...mayBeReplaced].includes(value)
    return safe.some(isLost) ? 'lost write' : undefined
  }

  #counterProblem(key: Key, total: number): string | undefined {
    const deletes = key.writes.filter((write) => write.value === undefined && mayApply(write))
    if (total >= base ** key.writes.length || total < 0) return 'counted twice'
    for (const [at, write] of key.writes.entries()) {
      const times = Math.floor(total / base ** at) % base
      if (times > (write.value !== undefined && mayApply(write) ? 1 : 0)) return 'counted twice'
      const later = deletes.filter((each) => key.writes.indexOf(each) > at)
      // A delete in a merging bucket removes what its replica has. An evicted one may lack any write.
      const isOfMember = ({ reply }: Write): boolean => reply.result?.receipt.degraded === false
      const wasEverywhere = write.reply.result !== undefined && (isStrong(key) || write.level === 'all')
      if (times > 0 && wasEverywhere && later.some(isOfMember)) return 'deleted value is back'
      const mustCount = write.value !== undefined && this.#isSafe(write, key) && later.length === 0
      if (times === 0 && mustCount && !deletes.some(isUnknown)) return 'lost write'
    }
    return undefined
  }
}
