/**
 * Writes the chunks that a transfer has received as one table, or as a piece of a growing table
 * (growing-tables.ts). It is a job on a thread of the pool. The records pass neither the log nor
 * memory. partitions/ingests.ts says why that is safe.
 *
 * A chunk has keys of one bucket in one partition, in order. page-entries.ts has the format.
 *
 * The table gets only the keys that are new to the shard. The job reports the others, and the shard
 * merges them like any versions from another replica. The bytes of a peer are not trusted.
 */

import { compareBytes, copyBytes, noWords } from '../../../base/bytes.ts'
import { SunwiseError } from '../../../base/errors.ts'
import { type HashSeed, KeyHash } from '../../../base/hashing/key-hash.ts'
import type { DiskFile, JobWorld } from '../../../env.ts'
import { ActorRegistry } from '../../../model/versions/actor-registry.ts'
import { type DotRange, DotSet } from '../../../model/versions/dot-set.ts'
import type { ActorId } from '../../../model/versions/version-set.ts'
import { counterOf, type VersionSet } from '../../../model/versions/version-set.ts'
import { assignDots } from '../bulk-entries.ts'
import { abandon } from '../files.ts'
import { assumeWeakOrder, MemtableReader, ReadResult } from '../memory/memtable-reader.ts'
import { EntryReader } from '../page-entries.ts'
import { decodeSet } from '../portable-record.ts'
import { encodeRecord, sizeOfRecord } from '../record.ts'
import { RecordCursor } from '../record-cursor.ts'
import type { FlushInput, StorageTools } from './flush.ts'
import type { TableFormat } from './format/sstable.ts'
import { TableWriter, type WrittenTable } from './format/sstable-writer.ts'
import { journalPathOf } from './format/table-journal.ts'
import { TableFinder } from './reads/table-finder.ts'
import { flushReader } from './reads/table-view.ts'

export type Chunk = {
  readonly partition: number
  readonly bucketId: number
  /** The CRC-32 of the chunk's bytes, from the node that sent them. */
  readonly checksum: number
  /** The chunk's position in `Received.bytes`. */
  readonly start: number
  readonly end: number
}

/** The writes that a partition has seen when the job starts. */
export type SeenWrites = {
  /** The partition's dot set, encoded. */
  readonly dotSet: Uint8Array
  /** The counter of the next write of this run's actor. */
  readonly nextCounter: number
  /** No key of the partition may go into the table: see `Purger.isInLog`. */
  readonly needsLog: boolean
}

/** What an ingest has received, and what the shard knows about its partitions. */
export type Received = {
  /** The entries of all chunks, in shared memory. */
  readonly bytes: Uint8Array
  /** Ordered by partition, bucket and key. */
  readonly chunks: readonly Chunk[]
  readonly seen: ReadonlyMap<number, SeenWrites>
  /** The dots for entries that have none yet, on the first replica of a load. */
  readonly newDots?: readonly DotRange[] | undefined
  /** Index of this run's actor. */
  readonly actor: number
  readonly recordBytesMax: number
  /** Whether there is enough data to begin a growing table. */
  readonly isLarge?: boolean
}

/** Where the next piece of a growing table begins in its files, and the actors that the table names. */
export type PieceStart = {
  readonly offset: number
  readonly block: number
  /** That of the earlier pieces, if there are any. */
  readonly format?: TableFormat
  readonly journalBytes: number
  readonly actors: readonly ActorId[]
}

export type IngestInput = Received &
  Pick<FlushInput, 'memory' | 'actors' | 'path' | 'directory' | 'tableId' | 'format' | 'bitsPerKey'> & {
    readonly hashSeed: HashSeed
    /** Undefined: the job writes an ordinary table. */
    readonly piece?: PieceStart | undefined
    /** Whether to compress blocks where that saves space. */
    readonly compresses?: boolean
  }

export type IngestOutput = {
  /** The new table, already on stable storage. Undefined if no key was new. */
  readonly table: WrittenTable | undefined
  /** Offsets of the entries that were left out of the table, in the order of the chunks. */
  readonly unmerged: Uint32Array
}

/** Returns the slot of a key, or -1 if the key does not belong to the partition. */
export type SlotIn = (partition: number, key: Uint8Array, start: number, end: number) => number

/**
 * Runs the job. On an error it removes the files that it has created, if the disk allows.
 * @throws UNPROCESSABLE if a chunk is damaged, DISK_FULL, DISK_FAILED, CLOSED
 */
export function ingest(input: IngestInput, world: JobWorld, tools: StorageTools, slotIn: SlotIn): IngestOutput {
  for (const chunk of input.chunks) {
    if (tools.crc32(input.bytes, chunk.start, chunk.end) !== chunk.checksum)
      throw damaged(chunk, 'its checksum is wrong')
  }
  if (input.newDots !== undefined) assignDots(input.bytes, input.chunks, input.newDots)
  const { disk } = world
  const { path, piece } = input
  const isNew = piece === undefined || piece.offset === 0
  const paths = piece === undefined ? [path] : [path, journalPathOf(path)]
  const files: DiskFile[] = []
  let job: IngestJob | undefined
  try {
    for (const each of paths) files.push(isNew ? disk.createNow(each) : disk.openNow(each))
    job = new IngestJob(input, world, tools, slotIn, files[0]!)
    for (const chunk of input.chunks) {
      if (world.isCancelled) throw new SunwiseError('CLOSED', `Writing "${input.path}" was cancelled`)
      job.add(chunk)
    }
    const output = job.finish(files[1])
    for (const file of files) file.close()
    if (!isNew) return output
    if (output.table === undefined) for (const each of paths) disk.removeNow(each)
    else disk.syncDirectoryNow(input.directory)
    return output
  } catch (error) {
    job?.abandon()
    for (const [index, file] of files.entries()) {
      if (isNew) abandon(disk, file, paths[index]!)
      else file.close()
    }
    throw error
  }
}

class IngestJob {
  readonly #input: IngestInput
  readonly #world: JobWorld
  readonly #slotIn: SlotIn
  readonly #hash: KeyHash
  readonly #memtable: MemtableReader
  readonly #finder: TableFinder
  readonly #writer: TableWriter
  /**
   * The actors of earlier pieces, then the shard's, then new ones. The shard adds them in this
   * order when it opens the table.
   */
  readonly #actors: ActorId[] = []
  /** Index of this run's actor in `#actors`. */
  readonly #actor: number
  readonly #registry = new ActorRegistry()
  readonly #unmerged: number[] = []
  #u8 = new Uint8Array(4096)
  #i32 = new Int32Array(this.#u8.buffer)
  /** Converts single-version records that fit into `#portable`, where they are aligned. */
  readonly #cursor = new RecordCursor()
  readonly #portable = new Uint8Array(16 * 1024)
  readonly #portableWords = new Int32Array(this.#portable.buffer)
  readonly #indexer = { indexOf: (low: number, high: number) => this.#indexOf(low, high) }
  /** The previous chunk, and the last key of its partition and bucket. */
  #previous: Chunk | undefined
  #lastStart = 0
  #lastEnd = 0

  constructor(input: IngestInput, world: JobWorld, { crc32, codec }: StorageTools, slotIn: SlotIn, file: DiskFile) {
    const { memory, tableId, bitsPerKey, piece } = input
    this.#input = input
    this.#world = world
    this.#slotIn = slotIn
    this.#hash = new KeyHash(input.hashSeed)
    this.#memtable = new MemtableReader(memory, assumeWeakOrder)
    this.#finder = new TableFinder({ disk: world.disk, memory: memory.tables, crc32, codec, reader: flushReader })
    for (const { low, high } of piece?.actors ?? []) this.#indexOf(low, high)
    this.#actor = input.actors.map(({ low, high }) => this.#indexOf(low, high))[input.actor]!
    this.#writer = new TableWriter({
      file,
      tableId,
      format: piece?.format ?? input.format,
      crc32,
      bitsPerKey,
      actors: this.#actors,
      start: piece,
      codec: input.compresses ? codec : undefined,
      leafIndex: piece === undefined ? { disk: world.disk } : undefined,
      // The job pauses only between chunks. On busy cores, each pause costs a wait for the CPU.
      throttle: () => {},
      memory: world.memory,
    })
  }

  readonly #indexOf = (low: number, high: number): number => {
    const index = this.#registry.indexOf(low, high)
    if (index === this.#actors.length) this.#actors.push({ low, high })
    return index
  }

  add(chunk: Chunk): void {
    const { bytes, seen } = this.#input
    const { partition, bucketId } = chunk
    const { dotSet: encoded, nextCounter, needsLog } = seen.get(partition)!
    const dotSet = DotSet.decode(encoded, 0, encoded.length, this.#indexOf) as DotSet
    if (partition !== this.#previous?.partition || bucketId !== this.#previous.bucketId) this.#lastEnd = this.#lastStart
    this.#previous = chunk
    this.#world.throttle(0)
    const reader = new EntryReader(bytes, chunk.start, chunk.end)
    while (reader.next()) {
      const { keyStart, keyEnd } = reader
      const slot = this.#slotIn(partition, bytes, keyStart, keyEnd)
      if (slot < 0 || compareBytes(bytes, keyStart, keyEnd, bytes, this.#lastStart, this.#lastEnd) <= 0) {
        throw damaged(chunk, 'a key is out of place')
      }
      this.#lastStart = keyStart
      this.#lastEnd = keyEnd
      const isNew =
        !needsLog &&
        !this.#mayHold(chunk, keyStart, keyEnd) &&
        this.#encodeIfUnseen(chunk, reader, slot, dotSet, nextCounter)
      if (isNew) this.#writer.add(partition, this.#u8, this.#i32, 0)
      else this.#unmerged.push(reader.start)
    }
    if (reader.failed) throw damaged(chunk, 'a length is wrong')
  }

  /**
   * Encodes the current entry as a record in `#u8`. Returns false if the shard must merge the entry
   * instead: the partition has seen one of its versions, it is too large, or it knows a write of
   * this run's actor that is missing here.
   */
  #encodeIfUnseen(chunk: Chunk, entry: EntryReader, slot: number, dotSet: DotSet, nextCounter: number): boolean {
    const { bytes, recordBytesMax } = this.#input
    const { keyStart, keyEnd, end } = entry
    const keyBytes = keyEnd - keyStart
    if (this.#loadInPlace(keyEnd, end)) {
      const cursor = this.#cursor
      if (dotSet.covers(cursor.actors[cursor.writer]!, cursor.counter)) return false
      if (cursor.covers(this.#actor, nextCounter)) return false
      if (this.#reserve(cursor.bytes(keyBytes)) > recordBytesMax) return false
      cursor.store(this.#u8, this.#i32, 0, slot, chunk.bucketId, bytes, keyStart, keyBytes)
      return true
    }
    const set = decodeSet(bytes, keyEnd, end, this.#indexOf)
    if (typeof set === 'string') throw damaged(chunk, `versions are malformed (${set})`)
    if (!isUnseen(set, dotSet)) return false
    if (counterOf(set.vector, this.#actor) >= nextCounter) return false
    if (this.#reserve(sizeOfRecord(set, keyBytes)) > recordBytesMax) return false
    encodeRecord(this.#u8, this.#i32, 0, slot, chunk.bucketId, bytes, keyStart, keyBytes, set)
    return true
  }

  /** Loads a portable record into the cursor. False: it is large, malformed, or not a single-version record. */
  #loadInPlace(start: number, end: number): boolean {
    if (end - start > this.#portable.length) return false
    copyBytes(this.#input.bytes, start, this.#portable, 0, end - start)
    const cursor = this.#cursor
    return cursor.loadPortable(this.#portable, this.#portableWords, 0, end - start) && cursor.resolve(this.#indexer)
  }

  abandon(): void {
    this.#writer.abandon()
  }

  finish(journal: DiskFile | undefined): IngestOutput {
    const writer = this.#writer
    const write = (): WrittenTable =>
      journal === undefined ? writer.finish() : writer.finishPiece(journal, this.#input.piece!.journalBytes)
    return {
      table: writer.records === 0 ? undefined : write(),
      unmerged: Uint32Array.from(this.#unmerged),
    }
  }

  /**
   * Whether the shard may already have a key. Looks into memory first, like any reader, because a
   * record leaves memory only after a table has it.
   */
  #mayHold({ partition, bucketId }: Chunk, start: number, end: number): boolean {
    const { bytes } = this.#input
    this.#hash.update(bucketId, bytes, start, end)
    return (
      this.#memtable.readRecord(partition, this.#hash.low, bucketId, bytes, start, end - start, noWords) !==
        ReadResult.absent || this.#finder.mayHold(partition, bucketId, bytes, start, end - start)
    )
  }

  /** Makes space for a record of `bytes`, and returns that number. */
  #reserve(bytes: number): number {
    if (bytes <= this.#u8.length) return bytes
    this.#u8 = new Uint8Array(2 * bytes)
    this.#i32 = new Int32Array(this.#u8.buffer)
    return bytes
  }
}

/**
 * Whether a set has versions, and the partition has seen none of them. If it has seen one but does
 * not store the key, then that version was deleted, and the table must not bring it back.
 */
export function isUnseen({ versions }: VersionSet, dotSet: DotSet): boolean {
  for (const { actor, counter } of versions) if (dotSet.covers(actor, counter)) return false
  return versions.length > 0
}

function damaged({ partition }: Chunk, reason: string): SunwiseError {
  const message = `Cannot store data of partition ${partition} from another node: ${reason}. It is requested again`
  return new SunwiseError('UNPROCESSABLE', message)
}
