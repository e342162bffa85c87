/**
 * The durable state of the topology log, as four catalog rows:
 *
 *   topology  the latest decided epoch that the node knows, as in topology-bytes.ts
 *   vote      its vote on the next epoch. A flag of 1 means that the part after it is present:
 *               u8 version (1)  u32 epoch  u8 flag  promised ballot
 *               u8 flag  accepted ballot and value
 *   ballot    the highest ballot that it proposed with:  u8 version (1)  u64 counter
 *   acceptor  the id under which it votes and proposes, and the data directory's identity:
 *               u8 version (1)  u64 id  u32 length  directoryId
 *
 * The stored vote may be for an epoch that is already decided. It is then ignored.
 *
 * A node that lost the rows has lost its id, too, and generates a new one. So does a node whose
 * rows were copied from another data directory, but it keeps the vote. If an earlier image of the
 * whole disk was restored, the other members tell the node (replication/repair/rollback-check.ts).
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { noId, readId, writeId } from '../../base/hex-id.ts'
import type { Catalog, Done } from '../../env.ts'
import type { VoterState } from './paxos.ts'
import { readAccepted, readBallot, writeAccepted, writeBallot } from './topology-log-messages.ts'

export type TopologyLogRowName = 'topology' | 'vote' | 'ballot' | 'acceptor'

export type TopologyLogRows = { readonly [Name in TopologyLogRowName]?: Uint8Array | undefined }

/** The part of the catalog that the topology log uses. */
export type TopologyLogStore = {
  /**
   * Replaces these rows, all or none. `done` is called once they are durable. Saves apply in the
   * order of their calls. After an error the rows may or may not have been replaced.
   */
  save(rows: TopologyLogRows, done: Done): void
}

/** `directoryId` identifies the data directory in which the id was generated. */
export type StoredAcceptor = { readonly id: string; readonly directoryId: string }

export type StoredVote = { readonly epoch: number; readonly state: VoterState<Uint8Array> }

const version = 1

export function encodeVote({ epoch, state }: StoredVote): Uint8Array {
  const writer = new ByteWriter()
  writer.u8(version)
  writer.u32(epoch)
  writer.u8(state.promised === undefined ? 0 : 1)
  if (state.promised !== undefined) writeBallot(writer, state.promised)
  writeAccepted(writer, state.accepted)
  return writer.toBytes()
}

/** Returns undefined if the row is damaged or of another version. */
export function decodeVote(bytes: Uint8Array): StoredVote | undefined {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== version) return undefined
  const epoch = reader.u32()
  const flag = reader.u8()
  const promised = flag === 1 ? readBallot(reader) : undefined
  if (flag > 1 || (flag === 1 && promised === undefined)) return undefined
  const read = readAccepted(reader)
  if (read === undefined || reader.failed || reader.remaining > 0) return undefined
  return { epoch, state: { promised, accepted: read.accepted } }
}

export function encodeCounter(counter: number): Uint8Array {
  const writer = new ByteWriter(16)
  writer.u8(version)
  writer.u64(counter)
  return writer.toBytes()
}

/** Returns undefined if the row is damaged or of another version. */
export function decodeCounter(bytes: Uint8Array): number | undefined {
  const reader = new ByteReader(bytes)
  const isKnown = reader.u8() === version
  const counter = reader.u64()
  return isKnown && !reader.failed && reader.remaining === 0 ? counter : undefined
}

export function encodeAcceptor({ id, directoryId }: StoredAcceptor): Uint8Array {
  const writer = new ByteWriter(64)
  writer.u8(version)
  writeId(writer, id)
  writer.bytes(new TextEncoder().encode(directoryId))
  return writer.toBytes()
}

/** Returns undefined if the row is damaged or of another version. */
export function decodeAcceptor(bytes: Uint8Array): StoredAcceptor | undefined {
  const reader = new ByteReader(bytes)
  const isKnown = reader.u8() === version
  const id = readId(reader)
  const directoryId = new TextDecoder().decode(reader.bytes())
  const isWhole = isKnown && id !== noId && !reader.failed && reader.remaining === 0
  return isWhole ? { id, directoryId } : undefined
}

const prefix = 'topology/'
const names: readonly TopologyLogRowName[] = ['topology', 'vote', 'ballot', 'acceptor']

/** Stores the topology log's rows in the node's catalog, under `topology/`. */
export class CatalogTopologyLogStore implements TopologyLogStore {
  readonly #catalog: Catalog

  constructor(catalog: Catalog) {
    this.#catalog = catalog
  }

  /** Returns the stored rows. @throws CATALOG_CORRUPT, DISK_FAILED */
  read(): TopologyLogRows {
    return Object.fromEntries(names.map((name) => [name, this.#catalog.get(prefix + name)]))
  }

  save(rows: TopologyLogRows, done: Done): void {
    const edits = names.flatMap((name) => {
      const value = rows[name]
      return value === undefined ? [] : [{ op: 'put' as const, key: prefix + name, value }]
    })
    this.#catalog.commit(edits, done)
  }
}
