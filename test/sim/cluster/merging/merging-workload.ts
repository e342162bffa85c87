/**
 * The clients of a merging bucket. merging-history.ts checks what they see. With the feature
 * `lateRemovals`, a removal reaches its first replica only after it was hedged or has timed out.
 * With `nx`, clients also send SET NX, and with `renames`, RENAME (renames.ts).
 */

import assert from 'node:assert/strict'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { mergedVersions } from '../../../../src/buckets/merging/values.ts'
import { needsNoNumber } from '../../../../src/client/call.ts'
import { NumberedWrite } from '../../../../src/client/numbered-write.ts'
import { decodeSet } from '../../../../src/engine/storage/portable-record.ts'
import type {
  QuorumLevel,
  ReadResponse,
  Receipt,
  ResponseValue,
  WriteOperation,
} from '../../../../src/model/requests.ts'
import { ActorRegistry } from '../../../../src/model/versions/actor-registry.ts'
import { fieldIncrement, fieldPut, noEdit } from '../../../../src/model/versions/merging/edit.ts'
import { type WriteNumber, WriteNumbers } from '../../../../src/model/write-numbers.ts'
import type { SimNode } from '../sim-node.ts'
import type { WorkloadHost } from '../workload-host.ts'
import {
  baseOf,
  fieldsOf,
  type MergingAttempt,
  MergingHistory,
  type MergingWrite,
  memberValue,
} from './merging-history.ts'
import { Renames } from './renames.ts'

/**
 * A `counter` is only incremented, a `reset` is also deleted, and a `window` expires. A `map` has
 * counters that are removed, and `fields` has values that are put and removed.
 */
const kinds = ['counter', 'counter', 'reset', 'window', 'map', 'fields'] as const
export const mergingKeys = kinds.map((kind, index) => `{tag${index % 2}}${kind}${index}`)
/** A `claim` gets SET NX and deletes. A `limit` is a counter whose expiry comes only from `SET 0 NX EX`. */
export const nxKeys = ['{tag0}claim0', '{tag1}claim1', '{tag0}limit']
/** These keys are never deleted. Each write has its own long TTL, so a read shows whose expiry holds. */
export const timedKeys = ['{tag0}timed-counter', '{tag1}timed-fields', '{tag0}timed-string']
/**
 * A `set` has members that are added and removed. Every other increment of a `signed` counter is
 * negative. A `moved` key has values that are put, and is renamed.
 */
export const variedKeys = ['{tag0}set', '{tag1}signed-reset', '{tag0}signed-map', '{tag1}moved-fields']
/**
 * Clients often change the TTL of these, so that one site extends what expires in another. A short
 * TTL excuses the loss of the writes before it, so a `lasting` session gets those only at first,
 * and is never deleted.
 */
export const sessionKeys = ['{tag0}session-map', '{tag1}session-fields', '{tag1}lasting-session-map']
/** Only the stories of healing write these keys. */
export const quietMergingKeys = Array.from({ length: 6 }, (_, index) => `quiet-total${index}`)
const dayMs = 86_400_000
/** Longer than any jump of a clock. */
const limitTtlMs = 100 * dayMs
const shortSessionTtlsMs = [20, 100, 300, 1000]

/** Returns the write that the Redis front end makes of SET NX. */
export function setNx(value: string, ttlMs?: number): Omit<WriteOperation, 'key'> {
  const fields = new Map([['', fieldPut(Buffer.from(value))]])
  const edit = { ...noEdit, type: 'string', clears: true, setsExpiry: true, ifAbsent: true, fields } as const
  return { op: 'edit', edit, options: { ttlMs } }
}

/** With more, a total would exceed the limit of a merging bucket. */
const incrementsMax = 29
const timeoutsMs = [100, 300, 1000, 5000]
const attemptsMax = 4
const graceMs = 1500
const clientsPerLibrary = 3

type Planned = Pick<MergingWrite, 'key' | 'field' | 'digit' | 'value' | 'removes' | 'ifAbsent'> & {
  readonly operation: Omit<WriteOperation, 'key'>
}

export class MergingWorkload {
  readonly history = new MergingHistory()
  readonly #sim: WorkloadHost
  /** The number of increments, by key and field. */
  readonly #increments = new Map<string, number>()
  readonly #knowledge = new Map<string, Map<string, number>>()
  #started = 0
  finished = 0
  acked = 0

  constructor(sim: WorkloadHost) {
    this.#sim = sim
  }

  begin(clients: number): void {
    const { random, network, options } = this.#sim
    const { deliver } = network
    network.deliver = (from, to, bytes) => {
      const known = this.#knowledgeOf(this.#sim.nameAt(to))
      for (const [node, atMs] of this.#knowledgeOf(this.#sim.nameAt(from)))
        known.set(node, Math.max(atMs, known.get(node) ?? 0))
      deliver(from, to, bytes)
    }
    const newWriteId = (): number => 1 + random.u32()
    const renames = options.features?.includes('renames') ? new Renames(this.#sim, this.history) : undefined
    let library: WriteNumbers | undefined
    for (let index = 0; index < clients; index++) {
      if (index % clientsPerLibrary === 0)
        library = options.features?.includes('retries') ? new WriteNumbers(newWriteId, newWriteId()) : undefined
      const own = library
      const next = (): void => {
        if (this.#started++ >= options.operations) return
        const done = (): void => {
          this.finished++
          this.#sim.think(random.fraction() ** 2 * (options.thinkMsMax ?? 200), next)
        }
        const key = random.pick(this.#sim.keys)
        renames?.accompany(key)
        const planned = random.chance(1, isTimed(key) ? 2 : 4) ? undefined : this.#plan(key)
        if (planned === undefined) this.#read(key, this.#sim.anyServing(), done)
        else this.#write(planned, own, done)
      }
      next()
    }
  }

  get #keys(): readonly string[] {
    const { bucket, keys } = this.#sim
    const quiet = this.#sim.keysOf(bucket).filter((key) => quietMergingKeys.includes(key))
    const drawn = keys.filter((key) => [...timedKeys, ...variedKeys, ...sessionKeys].includes(key))
    return [...mergingKeys, ...(bucket.nonExclusiveNx ? nxKeys : []), ...drawn, ...quiet]
  }

  #knowledgeOf(node: string): Map<string, number> {
    const known = this.#knowledge.get(node) ?? new Map<string, number>()
    this.#knowledge.set(node, known)
    return known.set(node, this.#sim.events.nowMs)
  }

  /** Returns undefined if a field has had all its increments. */
  #plan(key: string): Planned | undefined {
    if (isTimed(key)) return this.#planTimed(key)
    const { random } = this.#sim
    const isSession = sessionKeys.includes(key)
    const lasts = key.includes('lasting') && (this.#increments.get(`${key}a`) ?? 0) > incrementsMax / 4
    const drawSessionTtl = (): number => (lasts || random.chance(1, 2) ? limitTtlMs : random.pick(shortSessionTtlsMs))
    if (isSession && random.chance(1, 3)) return touchOf(key, drawSessionTtl())
    const sessionOptions = isSession && random.chance(2, 3) ? { ttlMs: drawSessionTtl() } : {}
    const isSet = key.endsWith('}set')
    const isOfFields = isSet || key.includes('map') || key.includes('fields')
    const field = isOfFields ? random.pick(['a', 'b']) : ''
    const edit = (changes: object) => ({ op: 'edit', value: Buffer.from(JSON.stringify(changes)) }) as const
    const nx = this.#sim.bucket.nonExclusiveNx && !isOfFields ? this.#planNx(key) : undefined
    if (nx !== undefined) return nx
    if (key.includes('claim')) return deleteOf(key)
    if (isDeletable(key) && random.chance(1, 5)) {
      if (isOfFields && random.chance(2, 3)) return { key, field, removes: true, operation: edit({ remove: [field] }) }
      if (!key.includes('window') || random.chance(1, 2)) return deleteOf(key)
      return touchOf(key, this.#drawTtl())
    }
    if (isSet) return { key, field, value: memberValue, removes: true, operation: edit({ add: [field] }) }
    if (key.includes('fields')) {
      const value = `v${this.history.writes.length}`
      const operation = { ...edit({ set: { [field]: value } }), options: sessionOptions }
      return { key, field, value, removes: true, operation }
    }
    const digit = this.#nextDigit(key + field)
    if (digit === undefined) return undefined
    const amount = baseOf(key) ** BigInt(digit)
    const options = key.includes('window') ? { ttlMs: this.#drawTtl() } : sessionOptions
    const fields = new Map([[field, fieldIncrement(amount)]])
    const operation: Planned['operation'] = isOfFields
      ? { op: 'edit', edit: { ...noEdit, type: 'hash', setsExpiry: 'ttlMs' in options, fields }, options }
      : { op: 'increment', value: Buffer.from(String(amount)), options }
    return { key, field, digit, removes: false, operation }
  }

  #nextDigit(counter: string): number | undefined {
    const digit = this.#increments.get(counter) ?? 0
    if (digit === incrementsMax) return undefined
    this.#increments.set(counter, digit + 1)
    return digit
  }

  #planTimed(key: string): Planned | undefined {
    const { length } = this.history.writes
    const options = { ttlMs: (length + 1) * dayMs }
    const value = `v${length}`
    const write = (op: WriteOperation['op'], text = '') => ({ op, value: Buffer.from(text), options })
    if (this.#sim.random.chance(1, 2)) return { key, field: undefined, removes: false, operation: write('touch') }
    if (key.includes('string')) return { key, field: '', value, removes: true, operation: write('put', value) }
    if (key.includes('fields'))
      return { key, field: 'a', value, removes: true, operation: write('edit', JSON.stringify({ set: { a: value } })) }
    const digit = this.#nextDigit(key)
    if (digit === undefined) return undefined
    return { key, field: '', digit, removes: false, operation: write('increment', String(4n ** BigInt(digit))) }
  }

  /** Returns the write that has given a timed key its expiry. */
  #expiryOwnerOf(key: string, at: SimNode, { expiresAtMs }: Pick<ResponseValue, 'expiresAtMs'>) {
    if (!isTimed(key)) return undefined
    const owner = this.history.writes[Math.round(((expiresAtMs ?? 0) - at.clock.epochMs()) / dayMs) - 1]
    assert.equal(owner?.key, key, `No write has given ${key} the expiry ${expiresAtMs}`)
    return owner
  }

  /** Returns undefined if the key is to get another write. */
  #planNx(key: string): Planned | undefined {
    const { random } = this.#sim
    const { writes } = this.history
    const nx = { key, field: '', removes: false, ifAbsent: true }
    const value = `v${writes.length}`
    if (key.includes('claim')) return random.chance(3, 4) ? { ...nx, value, operation: setNx(value) } : undefined
    const isLimit = key.includes('limit')
    const mayCount = !isLimit || writes.some((write) => write.key === key && write.ack?.mayBeLost === false)
    if (mayCount && random.chance(2, 3)) return undefined
    return { ...nx, operation: setNx('0', isLimit ? limitTtlMs : key.includes('window') ? this.#drawTtl() : undefined) }
  }

  #drawTtl(): number {
    return this.#sim.random.pick([50, 500, 3000])
  }

  /** Draws a level, or undefined for the bucket's. */
  #drawLevel(): QuorumLevel | undefined {
    const { random, options } = this.#sim
    return options.features?.includes('levels') && random.chance(1, 4) ? random.pick(['one', 'each', 'all']) : undefined
  }

  /** Returns the site of which a majority has responded, if any. */
  #siteOf(at: SimNode, level: QuorumLevel | undefined, receipt: Receipt | undefined): string | undefined {
    const { sites } = this.#sim
    return level === 'one' || receipt?.degraded ? undefined : (sites.countedAt(at) ?? sites.of(at.name))
  }

  #write(
    { operation, ...planned }: Planned,
    library: WriteNumbers | undefined,
    done: () => void,
    first?: SimNode,
    level?: QuorumLevel,
  ): void {
    const sim = this.#sim
    const { events, random } = sim
    const key = Buffer.from(planned.key)
    const write: MergingWrite = {
      ...planned,
      label: `${planned.ifAbsent ? 'nx' : operation.op} ${planned.digit ?? planned.value ?? planned.field ?? ''} (write ${this.history.writes.length})`,
      ttlMs: operation.options?.ttlMs,
      beganMs: events.nowMs,
      attempts: [],
    }
    this.history.writes.push(write)
    let number = library && new NumberedWrite(library, key)
    const { clock, offsetMs } = sim.nodes[0]!
    const issuedAtMs = Math.floor(clock.epochMs() - offsetMs)
    const w = level ?? this.#drawLevel() ?? (sim.bucket.w === 'one' ? 'one' : undefined)
    let attempts = 0

    const end = (isAnswered: boolean): void => {
      if (!isAnswered && number !== undefined && attempts < attemptsMax && !sim.isHealed)
        return events.after(random.fraction() * 100, () => attempt(sim.anyServing()))
      if (number !== undefined) {
        number.mayHaveDuplicate ||= write.attempts.length > (isAnswered ? 1 : 0)
        number.close()
      }
      done()
    }
    const attempt = (at: SimNode | undefined): void => {
      const isRepeat = write.attempts.length > 0
      attempts++
      if (at === undefined) return events.after(50, () => end(false))
      const mustServe = sim.mustServe(at) && w === undefined && !sim.isHealed && !sim.options.mergingLimits
      const timeoutMs = mustServe ? timeoutsMs.at(-1)! : random.pick(timeoutsMs)
      const signal = { aborted: false }
      const giveUp = (): void => {
        if (signal.aborted) return
        signal.aborted = true
        end(false)
      }
      const isImpatient = sim.options.features?.includes('impatience') === true && random.chance(1, 6)
      events.after(isImpatient ? random.fraction() * 150 : timeoutMs + graceMs, () => {
        if (mustServe && !isImpatient && !signal.aborted) sim.recordFailure(at, write.label, 'no response')
        giveUp()
      })
      const sent: MergingAttempt = {
        node: at.name,
        atMs: events.nowMs,
        endedMs: events.nowMs + timeoutMs,
        site: this.#siteOf(at, w, undefined),
      }
      write.attempts.push(sent)
      if (write.removes && write.value === undefined && sim.options.features?.includes('lateRemovals'))
        this.#delayRemoval(write.key, at, w)
      at.request(timeoutMs, (node, leftMs) => {
        const identity = number && { ...identityOf(number), issuedAtMs, isRepeat }
        const options = { ...operation.options, w, identity, signal: sim.signalOf(signal), timeoutMs: leftMs }
        const beganMs = events.nowMs
        sim.routerOf(at).mutate(node.bucket(sim.bucket.id)!, { ...operation, key, options }, (error, response) => {
          sim.note('w', write.label, error?.code ?? 'ok', 0)
          if (error?.outcome === 'none') write.attempts.splice(write.attempts.indexOf(sent), 1)
          sent.endedMs = Math.min(sent.endedMs, events.nowMs)
          if (response !== undefined) {
            sent.site = this.#siteOf(at, w, response.receipt)
            sent.ack = { atMs: events.nowMs, site: sent.site, mayBeLost: sim.isOfVictimAlone(response.receipt) }
            sent.modifiedAtMs = response.modifiedAtMs
            // An increment sets an expiry only if it creates the key, and a touch only if it finds one.
            if (operation.op !== 'increment') sent.hasSetExpiry = operation.op !== 'touch' || response.existed
          }
          if (signal.aborted) return
          if (error !== undefined && needsNoNumber(error) && write.attempts.length === 0) {
            signal.aborted = true
            number!.close()
            number = undefined
            return attempt(sim.anyServing())
          }
          const decision = { label: `${write.label} at ${at.name}`, key: write.key, beganMs, endedMs: events.nowMs }
          if (error?.code === 'PRECONDITION_FAILED') {
            // An error has no receipt, which would say which replicas have the winner.
            const isOfMajority = !sim.options.degrades && sim.victimId === undefined
            this.history.losers.push({ ...decision, site: isOfMajority ? sent.site : undefined })
            if (error.outcome !== 'none') return giveUp()
            signal.aborted = true
            return end(true)
          }
          // A winner has read that the key is absent, unless it has found its earlier attempt.
          if (write.ifAbsent && response !== undefined && !isRepeat)
            this.history.reads.push({ ...decision, fields: new Map(), site: sent.site })
          if (error !== undefined && mustServe) sim.recordFailure(at, write.label, error.code)
          // Some responses are lost on their way to the client.
          if (response === undefined || (number !== undefined && random.chance(1, isTimed(write.key) ? 4 : 8)))
            return giveUp()
          signal.aborted = true
          const { isHedged = false, totals = [] } = response
          const { site } = sent
          if (number !== undefined) number.mayHaveDuplicate ||= isHedged
          this.acked++
          write.ack = {
            ...sent.ack!,
            knowledge: isHedged || write.attempts.length > 1 ? undefined : new Map(this.#knowledgeOf(at.name)),
          }
          // A repeat reports the current total, which is 0 if the field has been removed.
          const fields = new Map(totals.filter((total) => total !== 0n).map((total) => [write.field!, String(total)]))
          if (totals.length > 0) {
            const label = `the total of ${write.label} at ${at.name}`
            this.history.reads.push({
              label,
              key: write.key,
              fields,
              only: write.field!,
              beganMs,
              endedMs: events.nowMs,
              site,
            })
          }
          end(true)
        })
      })
    }
    attempt(first ?? sim.anyServing())
  }

  #delayRemoval(key: string, at: SimNode, w: QuorumLevel | undefined): void {
    const sim = this.#sim
    const first = sim.replicasOf(key)[0]!
    if (at === first) return
    const delayMs = sim.random.between(700, 2000)
    // At the level `one`, the replica can continue alone, without learning of the hedged copy.
    if (w === 'one') for (const { name } of sim.nodes) sim.network.clog(name, first.name, delayMs + 1)
    sim.network.clog(at.name, first.name, delayMs)
    sim.events.after(delayMs + 10, () => this.#read(key, first, undefined, 'all'))
  }

  #read(key: string, at: SimNode | undefined, done = (): void => {}, level?: QuorumLevel): void {
    const sim = this.#sim
    const { events } = sim
    if (at === undefined) return events.after(50, done)
    const r = level ?? this.#drawLevel()
    const timeoutMs = timeoutsMs.at(-1)!
    const mustServe = sim.mustServe(at) && r === undefined && !sim.isHealed
    let isWaiting = true
    const end = (): void => {
      if (isWaiting) done()
      isWaiting = false
    }
    events.after(timeoutMs + graceMs, () => {
      if (mustServe && isWaiting) sim.recordFailure(at, `get of ${key}`, 'no response')
      end()
    })
    at.request(timeoutMs, (node, leftMs) => {
      const beganMs = events.nowMs
      sim
        .routerOf(at)
        .get(node.bucket(sim.bucket.id)!, Buffer.from(key), { r, timeoutMs: leftMs }, (error, response) => {
          if (error !== undefined && mustServe) sim.recordFailure(at, `get of ${key}`, error.code)
          if (response !== undefined) this.recordRead(at, key, beganMs, response, r)
          end()
        })
    })
  }

  /** Adds a read that has just ended to the history. */
  recordRead(at: SimNode, key: string, beganMs: number, { values, receipt }: ReadResponse, r?: QuorumLevel): void {
    assert.ok(values.length <= 1, 'A reader must not see siblings')
    const label = `a read at ${at.name} at ${beganMs.toFixed(1)} ms`
    const { hasMoves, victimId, options } = this.#sim
    const keepsReplicas = !hasMoves && victimId === undefined && options.sites === undefined
    const site = r === 'all' && keepsReplicas ? 'all' : this.#siteOf(at, r, receipt)
    const [fields, expiryOwner] = [fieldsOf(values[0]), values[0] && this.#expiryOwnerOf(key, at, values[0])]
    this.history.reads.push({ label, key, fields, expiryOwner, beganMs, endedMs: this.#sim.events.nowMs, site })
  }

  readAll(at: SimNode): void {
    for (const key of this.#keys) this.#read(key, at)
  }

  /** Increments counters at a node. */
  editAll(keys: readonly string[], at: SimNode, w: QuorumLevel): void {
    for (const key of keys) {
      const digit = this.#nextDigit(key)!
      const operation = { op: 'increment', value: Buffer.from(String(4n ** BigInt(digit))) } as const
      this.#write({ key, field: '', digit, removes: false, operation }, undefined, () => {}, at, w)
    }
  }

  /** Deletes those of the keys that are not plain counters, by default each at any node. */
  deleteAll(keys: readonly string[], at?: SimNode): void {
    for (const key of keys) if (isDeletable(key)) this.#write(deleteOf(key), undefined, () => {}, at)
  }

  /** Call this when the replicas have converged. Checks that all show the same, and that a list agrees. */
  readFinally(): void {
    const sim = this.#sim
    const { nowMs } = sim.events
    const actors = new ActorRegistry()
    const present: string[] = []
    // Clocks may disagree on whether a session has expired, so its replicas are compared by one.
    const latestMs = Math.max(...sim.nodes.map(({ clock }) => clock.epochMs()))
    for (const key of this.#keys) {
      const views = sim.replicasOf(key).map((node) => {
        const bytes = sim.observer.held(node, key)
        const set = decodeSet(bytes, 0, bytes.length, actors.indexOf)
        assert.ok(typeof set !== 'string')
        const [version] = mergedVersions(set, sessionKeys.includes(key) ? latestMs : node.clock.epochMs())!
        assert.ok(!/window|limit/.test(key) || version?.expiresAtMs !== 0, `${key} has lost its expiry on ${node.name}`)
        return fieldsOf(version)
      })
      for (const fields of views)
        this.history.reads.push({
          label: 'the end',
          key,
          fields,
          beganMs: nowMs,
          endedMs: sim.events.nowMs,
          site: 'all',
        })
      // Clocks may disagree on what has expired.
      if (key.includes('window')) continue
      for (const view of views) assert.deepEqual(view, views[0], `Replicas differ on ${key}`)
      if (views[0]!.size > 0) present.push(key)
    }
    let listed: string[] | SunwiseError | undefined
    sim.anyServing()!.act(({ router }) =>
      router.list(sim.bucket, { prefix: Buffer.from('{tag0}'), limit: 100, values: false }, (error, page) => {
        listed = error ?? page!.keys.map(({ key }) => Buffer.from(key).toString())
      }),
    )
    sim.passUntil(() => listed !== undefined, 2 * timeoutsMs.at(-1)!)
    if (listed instanceof SunwiseError) throw listed
    const isCompared = (key: string): boolean => key.startsWith('{tag0}') && !/window|session|churn|ballast/.test(key)
    assert.deepEqual(listed?.filter(isCompared), present.filter(isCompared).sort(), 'A list differs from the values')
  }
}

const isTimed = (key: string): boolean => timedKeys.includes(key)
const isDeletable = (key: string): boolean => !/counter|limit|timed|lasting/.test(key)
const deleteOf = (key: string): Planned => ({ key, field: undefined, removes: true, operation: { op: 'delete' } })
const touchOf = (key: string, ttlMs: number): Planned => ({
  key,
  field: undefined,
  removes: false,
  operation: { op: 'touch', options: { ttlMs } },
})
const identityOf = ({ writeId, sequence, openFrom }: WriteNumber) => ({ id: writeId, sequence, openFrom })
