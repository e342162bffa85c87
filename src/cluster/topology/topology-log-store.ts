/**
 * The durable state of the topology log, as four catalog rows:
 *
 *   topology  the latest decided epoch that the node knows, as in topology-codec.ts
 *   vote      its vote on the next epoch
 *   ballot    the highest counter of a ballot that it proposed with
 *   acceptor  the id under which it votes and proposes, and the data directory's identity
 *
 * The stored vote may be for an epoch that is already decided. It is then ignored.
 *
 * A node that lost the rows has lost its id, too, and generates a new one. So does a node whose
 * rows were copied from another data directory, but it keeps the vote. If an earlier image of the
 * whole disk was restored, the other members tell the node (cluster/repair/rollback-check.ts).
 */
import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { hexId, type Infer, u32, uint } from '../../base/shape.ts'
import type { Catalog, Done } from '../../env.ts'
import { voterStateShape } from './paxos-shapes.ts'
import { migrateTopology } from './topology-codec.ts'

type TopologyLogRowName = 'topology' | 'vote' | 'ballot' | 'acceptor'

export type TopologyLogRows = { readonly [Name in TopologyLogRowName]?: Uint8Array | undefined }

/** The part of the catalog that the topology log uses. */
export type TopologyLogStore = {
  /**
   * Replaces these rows, all or none. `done` is called once they are durable. Saves apply in the
   * order of their calls. After an error the rows may or may not have been replaced.
   */
  save(rows: TopologyLogRows, done: Done): void
}

const voteShape = v.object({ epoch: u32, state: voterStateShape })
export type StoredVote = Infer<typeof voteShape>

const acceptorShape = v.object({
  id: hexId,
  /** Identifies the data directory in which the id was generated. */
  directoryId: v.string(),
})

export const voteCodec = new Codec(2, voteShape)
export const counterCodec = new Codec(2, uint)
export const acceptorCodec = new Codec(2, acceptorShape)

const prefix = 'topology/'
const names: readonly TopologyLogRowName[] = ['topology', 'vote', 'ballot', 'acceptor']

/** A vote may have accepted a topology that is not decided yet, and that the next proposer must complete. */
function migrateVote(row: Uint8Array): Uint8Array {
  const vote = voteCodec.decode(row)
  const accepted = vote?.state.accepted
  if (vote === undefined || accepted === undefined) return row
  const state = { ...vote.state, accepted: { ...accepted, value: migrateTopology(accepted.value) } }
  return voteCodec.encode({ ...vote, state })
}

/** Stores the topology log's rows in the node's catalog, under `topology/`. */
export class CatalogTopologyLogStore implements TopologyLogStore {
  readonly #catalog: Catalog

  constructor(catalog: Catalog) {
    this.#catalog = catalog
  }

  /** Returns the stored rows. @throws CATALOG_CORRUPT, DISK_FAILED */
  read(): TopologyLogRows {
    const rows: TopologyLogRows = Object.fromEntries(names.map((name) => [name, this.#catalog.get(prefix + name)]))
    const { topology, vote } = rows
    return { ...rows, topology: topology && migrateTopology(topology), vote: vote && migrateVote(vote) }
  }

  save(rows: TopologyLogRows, done: Done): void {
    const edits = names.flatMap((name) => {
      const value = rows[name]
      return value === undefined ? [] : [{ op: 'put' as const, key: prefix + name, value }]
    })
    this.#catalog.commit(edits, done)
  }
}

/** Tells for how long the saves of a store have made no progress. */
export class TimedTopologyLogStore implements TopologyLogStore {
  readonly #store: TopologyLogStore
  readonly #nowMs: () => number
  #pending = 0
  #progressMs = 0

  constructor(store: TopologyLogStore, nowMs: () => number) {
    this.#store = store
    this.#nowMs = nowMs
  }

  /** 0 while no save is pending. */
  get stuckMs(): number {
    return this.#pending === 0 ? 0 : this.#nowMs() - this.#progressMs
  }

  save(rows: TopologyLogRows, done: Done): void {
    if (this.#pending++ === 0) this.#progressMs = this.#nowMs()
    this.#store.save(rows, (error) => {
      this.#pending--
      this.#progressMs = this.#nowMs()
      done(error)
    })
  }
}
