/**
 * Decodes the frames in which a shard receives the requests of strong buckets (apply.ts).
 *
 * An `apply` frame is a step with one request. The body of a `step` frame is a sequence of frames:
 *
 *     apply       a request. They run in their order
 *     replicate   a record of another replica, which may be newer than this one's
 *     read        a key whose record may lack a majority, so that it must be written again
 *     prepare     the digest of a record that all replicas have, which need not be written again
 */
import { keyText } from '../../base/bytes.ts'
import { KeyMap } from '../../base/collections/key-map.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { FrameReader } from '../../engine/frames/packet.ts'
import { RequestFrame } from '../../engine/frames/request-frame.ts'
import type { FoundRecord } from '../../engine/storage/found-record.ts'
import type { Digest } from '../../model/versions/digest.ts'
import { decodeRequest, type StepRequest } from '../../model/versions/strong/request-codec.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'

export const StepKind = {
  /** Runs requests. */
  run: 0,
  /** Writes the partition's intent in this term, or a tombstone if there is none. */
  claimIntent: 1,
  /** Writes the keys of the intent. */
  installIntent: 2,
  deleteIntent: 3,
} as const

/** A key of a step, with its record before the step. */
export type LoadedKey = { readonly key: Uint8Array; readonly hash: number; readonly old: FoundRecord; set: VersionSet }

export type DecodedStep = {
  readonly kind: number
  /** 0 on a single node. */
  readonly term: number
  readonly partition: number
  readonly bucketId: number
  readonly requests: StepRequest[]
  readonly known: { readonly key: Uint8Array; readonly record: Uint8Array }[]
  readonly unconfirmed: Set<string>
  /** The digests of the records that all replicas have, by key. */
  readonly unanimous: Map<string, Digest>
  /** Empty until the shard has loaded them. */
  readonly keys: KeyMap<LoadedKey>
}

const reader = new FrameReader()

/** Decodes an `apply` or `step` request. Returns undefined if a request is malformed. */
export function decodeStep(frame: RequestFrame): DecodedStep | undefined {
  const { term, partition, bucketId, start, bodyStart, bodyEnd } = frame
  const isStep = frame.kind === FrameKind.step
  const kind = isStep ? frame.stepKind : StepKind.run
  const step: DecodedStep = {
    kind,
    term,
    partition,
    bucketId,
    requests: [],
    known: [],
    unconfirmed: new Set(),
    unanimous: new Map(),
    keys: new KeyMap(),
  }
  const parts = isStep ? reader.open(frame, bodyStart, bodyEnd) : reader.open(frame, start, start + frame.bytes)
  for (let part = parts.next(); part instanceof RequestFrame; part = parts.next()) {
    if (part.kind === FrameKind.read) step.unconfirmed.add(keyText(part.key))
    else if (part.kind === FrameKind.prepare) {
      step.unanimous.set(keyText(part.key), { low: part.digestLow >>> 0, high: part.digestHigh >>> 0 })
    } else if (part.kind === FrameKind.replicate) step.known.push({ key: part.key, record: part.body })
    else {
      const request = decodeRequest(part.key, part.body)
      if (request === undefined) return undefined
      step.requests.push(request)
    }
  }
  return step
}
