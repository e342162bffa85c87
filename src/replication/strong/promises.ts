/**
 * The highest term that this node knows for each partition and each `n` (term.ts). Its replica
 * refuses lower terms. Before it shows a leader what it holds, it promises that durably, as an
 * acceptor does in Paxos (Lamport, "Paxos Made Simple", 2001).
 *
 *   catalog row `promises/N`: u8 version (1) | u64 term for each partition, little-endian
 *   No row: nothing was promised for this n.
 *
 * Promises that wait at the same time share one commit.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Catalog, CatalogEdit, Done } from '../../env.ts'
import type { Acceptor } from '../replica/acceptor.ts'
import type { Routing } from '../replica/routing.ts'
import { firstTerm, hasLeader, replicaCountOf, withReplicaCount } from './term.ts'

export type PromisesOptions = {
  readonly catalog: Pick<Catalog, 'get' | 'commit'>
  readonly routing: () => Pick<Routing, 'changedAt' | 'writersOf'>
  /** Makes the other members notice if this node's files lose what it stores next (rollback-check.ts). */
  readonly advance: (done: Done) => void
}

/** The terms for one `n`, by partition. */
type Row = { readonly known: Float64Array; stored: Float64Array }

const version = 1

export class Promises implements Acceptor {
  readonly #options: PromisesOptions
  readonly #rows = new Map<number, Row>()
  /** Each is a call of a peer or a step, so their limits bound this list. */
  #waiting: { readonly n: number; readonly done: Done }[] = []
  #isStoring = false

  /** @throws CATALOG_CORRUPT */
  constructor(options: PromisesOptions) {
    this.#options = options
    for (let n = 1; n <= Limits.replicasMax; n++) {
      const stored = decodeRow(n, options.catalog.get(rowKeyOf(n)))
      this.#rows.set(n, { known: stored.slice(), stored })
    }
  }

  /** Returns the lowest term that this replica does not refuse. */
  of(partition: number, n: number): number {
    const first = firstTerm(this.#options.routing().changedAt(partition), n)
    return Math.max(first, this.#rows.get(n)?.known[partition] ?? 0)
  }

  /**
   * Returns whether the next leader is sure to start from a record of this term, if a majority
   * shows it. Call this after reading the record.
   */
  isLatest(partition: number, n: number, term: number): boolean {
    // During a move, the next leader may read only the other group.
    return this.of(partition, n) <= term && this.#options.routing().writersOf(partition, n).length === 1
  }

  /** Returns the highest term for any `n`. */
  highestOf(partition: number): number {
    return Math.max(...this.#rows.values().map(({ known }) => known[partition]!))
  }

  /** Notes that a term exists. This node may forget that in a restart. */
  learn(partition: number, term: number): void {
    const row = this.#rows.get(replicaCountOf(term))
    if (row !== undefined && term > row.known[partition]!) row.known[partition] = term
  }

  /** Learns a term, unless there is a later one. Then it returns NOT_LEADER with that one. */
  admit(partition: number, term: number): SunwiseError | undefined {
    this.learn(partition, term)
    const promised = this.of(partition, replicaCountOf(term))
    return promised > term ? notLeader(partition, promised) : undefined
  }

  /** Returns the promise with which `term` is compared: the one for its number of replicas. */
  promisedFor(partition: number, term: number): number {
    return this.of(partition, replicaCountOf(term))
  }

  /** Promises the term of a read, or fails with NOT_LEADER. Round 0 needs no promise. */
  prepare(partition: number, term: number, done: Done): void {
    if (!hasLeader(term)) return done(undefined)
    const refusal = this.admit(partition, term)
    if (refusal === undefined) this.promise(partition, term, done)
    else done(refusal)
  }

  /** Calls `done` once this node refuses all lower terms, even after a restart. */
  promise(partition: number, term: number, done: Done): void {
    const n = replicaCountOf(term)
    this.learn(partition, term)
    if ((this.#rows.get(n)?.stored[partition] ?? term) >= term) return done(undefined)
    this.#waiting.push({ n, done })
    if (!this.#isStoring) this.#store()
  }

  /** Promises another replica's highest term for every `n`, because this one lost its own promises. */
  adopt(partition: number, highest: number, done: Done): void {
    if (highest === 0) return done(undefined)
    let left = this.#rows.size
    let failure: SunwiseError | undefined
    for (const n of this.#rows.keys()) {
      // Another `n` may have had any leader in that round. No replica has the last position.
      const term = withReplicaCount(highest, n)
      this.promise(partition, term - (term % 16) + 15, (error) => {
        failure ??= error
        if (--left === 0) done(failure)
      })
    }
  }

  #store(): void {
    this.#isStoring = true
    this.#options.advance((error) => {
      const waiting = this.#waiting
      this.#waiting = []
      const rows = new Map(waiting.map(({ n }) => [n, this.#rows.get(n)!]))
      const copies = new Map([...rows].map(([n, { known }]) => [n, known.slice()]))
      const end: Done = (failure) => {
        if (failure === undefined) for (const [n, terms] of copies) rows.get(n)!.stored = terms
        for (const { done } of waiting) done(failure)
        this.#isStoring = false
        if (this.#waiting.length > 0) this.#store()
      }
      if (error !== undefined) end(error)
      else
        this.#options.catalog.commit(
          [...copies].map(([n, terms]) => editOf(n, terms)),
          end,
        )
    })
  }
}

export function notLeader(partition: number, term: number): SunwiseError {
  const message = `Partition ${partition} is changing its leader; try again`
  return new SunwiseError('NOT_LEADER', message, { extra: { term } })
}

function rowKeyOf(n: number): string {
  return `promises/${n}`
}

function editOf(n: number, terms: Float64Array): CatalogEdit {
  const writer = new ByteWriter(1 + terms.byteLength)
  writer.u8(version)
  for (const term of terms) writer.u64(term)
  return { op: 'put', key: rowKeyOf(n), value: writer.written }
}

function decodeRow(n: number, row: Uint8Array | undefined): Float64Array {
  if (row === undefined) return new Float64Array(Limits.partitions)
  const reader = new ByteReader(row, 1)
  const terms = Float64Array.from({ length: Limits.partitions }, () => reader.u64())
  if (row[0] === version && !reader.failed && reader.remaining === 0) return terms
  throw new SunwiseError('CATALOG_CORRUPT', `Cannot read row "${rowKeyOf(n)}" of the catalog; restore a backup`)
}
