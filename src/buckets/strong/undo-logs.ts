/**
 * Hides concurrent transactions from a list, so that it never sees part of one
 * (buckets/strong/whole-transaction-scan.ts). While a list reads a partition, an **undo log**
 * keeps what each key held before the first transaction changed it. Nothing waits for a list.
 *
 * Steps open, fill and read the logs, which orders these operations with the transactions. A log is
 * only in memory, and is complete only within its term. It is dropped if it is not used, or if the
 * logs grow too large. Its list then learns that the log is gone, and reads the partition again.
 */
import { ByteWriter, copyOf, equalBytes, keyText } from '../../base/bytes.ts'
import { BucketLimits, Limits } from '../../config.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import type { KeyState } from '../../model/versions/strong/request-codec.ts'
import {
  decodeUndoRequest,
  encodeUndoPage,
  UndoKind,
  type UndoRequest,
} from '../../model/versions/strong/undo-codec.ts'

/** The bucket, partition and term of a step. */
export type UndoScope = { readonly bucketId: number; readonly partition: number; readonly term: number }

type UndoLog = {
  readonly token: string
  readonly place: number
  readonly term: number
  readonly states: Map<string, KeyState>
  /** The list has passed all keys up to this one. */
  after: Uint8Array | undefined
  bytes: number
  usedMs: number
}

/** Approximate heap size of a log, or of a key in it. */
const overheadBytes = 400
const responseBytesMax = 256 * 1024
const idleMsMax = 60_000

export class UndoLogs {
  /** The open logs by bucket and partition. */
  readonly #logs = new Map<number, UndoLog[]>()
  readonly #bytesMax: number
  #bytes = 0
  #opened = 0

  constructor(bytesMax: number = BucketLimits.undoBytesMax) {
    this.#bytesMax = bytesMax
  }

  /** Returns the response to an encoded request, or undefined if there is no such log. */
  respond(scope: UndoScope, operand: Uint8Array, nowMs: number): Uint8Array | undefined {
    const request = decodeUndoRequest(operand)
    if (request === undefined) return undefined
    if (request.kind === UndoKind.open) return this.#open(scope, request.token, nowMs)
    const token = keyText(request.token)
    const log = this.#logs.get(placeOf(scope))?.find((each) => each.token === token)
    if (log === undefined) return undefined
    log.usedMs = nowMs
    if (request.kind === UndoKind.read && log.term === scope.term) return this.#read(log, request)
    // The list closes the log, or the term has changed. In that case another leader may have run
    // transactions that this log lacks.
    this.#drop(log)
    return undefined
  }

  /** Saves the old states of keys that transactions are changing. `before` returns these states. */
  record(scope: UndoScope, before: () => readonly KeyState[]): void {
    const logs = this.#logs.get(placeOf(scope))
    if (logs === undefined) return
    for (const { key, content, metadata } of before()) {
      const text = keyText(key)
      for (const log of logs) {
        // Only a key's first old state predates the list. Keys that the list has passed need none.
        if (log.states.has(text) || !isAfter(key, log.after)) continue
        const state = {
          key: copyOf(key),
          content: content && { ...content, value: copyOf(content.value) },
          // A list does not show the reply cache, which would only take memory.
          metadata: { ...metadata, replyCache: [] },
        }
        log.states.set(text, state)
        this.#count(log, sizeOfState(state))
      }
    }
    this.#shrink()
  }

  /** Drops the logs of lists that have ended without closing them. */
  tick(nowMs: number): void {
    if (this.#logs.size === 0) return
    for (const log of this.#all()) if (nowMs - log.usedMs > idleMsMax) this.#drop(log)
  }

  #open(scope: UndoScope, nonce: Uint8Array, nowMs: number): Uint8Array {
    // The term and a counter make the token unique. Otherwise a late duplicate of this request
    // could open an empty log under the token of a log that was dropped.
    const writer = new ByteWriter(32)
    writer.raw(nonce)
    writer.u64(scope.term)
    writer.u64(++this.#opened)
    const place = placeOf(scope)
    const token = keyText(writer.written)
    const log = { token, place, term: scope.term, states: new Map(), after: undefined, bytes: 0, usedMs: nowMs }
    this.#logs.set(place, [...(this.#logs.get(place) ?? []), log])
    this.#count(log, overheadBytes)
    this.#shrink()
    return writer.written
  }

  #read(log: UndoLog, { prefix, after, upTo }: UndoRequest): Uint8Array | undefined {
    // Refuse a repeated request for an earlier page: the log has already forgotten that page's
    // keys.
    if (log.after !== undefined && (after === undefined || isAfter(log.after, after))) return undefined
    log.after = after
    const wanted: KeyState[] = []
    for (const [text, state] of log.states) {
      if (!isAfter(state.key, after) || !hasPrefix(state.key, prefix)) {
        log.states.delete(text)
        this.#count(log, -sizeOfState(state))
      } else if (upTo === undefined || !isAfter(state.key, upTo)) wanted.push(state)
    }
    wanted.sort((a, b) => compareKeys(a.key, b.key))
    let count = 0
    for (let bytes = 0; count < wanted.length && bytes < responseBytesMax; count++) bytes += sizeOfState(wanted[count]!)
    const isCut = count < wanted.length
    // Without `upTo`, the list has reached the end of the partition, and needs the log no longer.
    if (upTo === undefined && !isCut) this.#drop(log)
    return encodeUndoPage({ states: wanted.slice(0, count), isCut })
  }

  /** Drops the largest logs first, so that few lists have to read their partition again. */
  #shrink(): void {
    while (this.#bytes > this.#bytesMax) this.#drop(this.#all().reduce((a, b) => (b.bytes > a.bytes ? b : a)))
  }

  #all(): readonly UndoLog[] {
    return [...this.#logs.values()].flat()
  }

  #count(log: UndoLog, bytes: number): void {
    log.bytes += bytes
    this.#bytes += bytes
  }

  #drop(log: UndoLog): void {
    const others = this.#logs.get(log.place)!.filter((each) => each !== log)
    if (others.length === 0) this.#logs.delete(log.place)
    else this.#logs.set(log.place, others)
    this.#bytes -= log.bytes
  }
}

function placeOf({ bucketId, partition }: UndoScope): number {
  return bucketId * Limits.partitions + partition
}

function sizeOfState({ key, content }: KeyState): number {
  return overheadBytes + key.length + (content?.value.length ?? 0)
}

function isAfter(key: Uint8Array, bound: Uint8Array | undefined): boolean {
  return bound === undefined || compareKeys(key, bound) > 0
}

function hasPrefix(key: Uint8Array, prefix: Uint8Array | undefined): boolean {
  return prefix === undefined || (key.length >= prefix.length && equalBytes(key, 0, prefix, 0, prefix.length))
}
