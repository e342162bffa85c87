/**
 * Client sessions in the coordinator (Terry et al., 1994). They guarantee read-your-writes and
 * monotonic reads through any node, or fail with SESSION_NOT_MET. Servers keep no session state.
 * The client sends a token that records the writes it has seen (versions/session-token.ts).
 */
import { SunwiseError } from '../../base/errors.ts'
import type { SipHash } from '../../base/siphash.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { Limits } from '../../config.ts'
import type { ContextEntry } from '../../versions/context.ts'
import {
  afterRead,
  afterWrite,
  decodeSession,
  encodeSession,
  joinSessions,
  newSession,
  requirementOf,
  type Session,
  sessionHashOf,
} from '../../versions/session-token.ts'
import type { ActorTable, Digest, VersionSet } from '../../versions/version-set.ts'
import { acksNeeded } from '../quorum.ts'
import type { Routing } from '../replica/routing.ts'
import type {
  BatchResult,
  Bucket,
  QuorumLevel,
  ReadResponse,
  Receipt,
  SessionTokens,
  WriteResponse,
} from '../requests.ts'

/** Joins several tokens of one session. Returns a new session if there is none, or BAD_SESSION. */
export function sessionOf(siphash: SipHash, tokens: SessionTokens, epoch: number): Session | SunwiseError {
  if (tokens.length > Limits.sessionTokensMax) {
    const message = `Cannot use ${tokens.length} session tokens at once: the limit is ${Limits.sessionTokensMax}`
    return new SunwiseError('BAD_SESSION', message)
  }
  let joined: Session | undefined
  for (const token of tokens) {
    const session = decodeSession(siphash, token)
    if (typeof session === 'string') {
      const message = `Cannot use the session token (${session}): send the unchanged token from the last response`
      return new SunwiseError('BAD_SESSION', message)
    }
    joined = joined === undefined ? session : joinSessions(joined, session)
  }
  return joined ?? newSession(epoch)
}

/** What a read needs for its session: the writes to show, and the level to read with. */
export type SessionRead = { readonly dots: readonly ContextEntry[]; readonly level: QuorumLevel }

/** The result of a request, and the nodes that took part. */
type Outcome = { readonly set: VersionSet; readonly receipt: Receipt }

export type OpenSessionOptions = {
  readonly siphash: SipHash
  readonly actors: ActorTable
  readonly routing: () => Routing
  /** Maximum size of the token. */
  readonly bytesMax: number
}

/** A session during one of its requests. */
export class OpenSession {
  readonly #options: OpenSessionOptions
  #session: Session

  constructor(options: OpenSessionOptions, session: Session) {
    this.#options = options
    this.#session = session
  }

  /** The time of the latest blind write that the session has seen, in microseconds since 1970. */
  get latestUs(): number {
    return this.#session.latestUs
  }

  hashOf(bucket: Bucket, key: Uint8Array): Digest {
    return sessionHashOf(this.#options.siphash, bucket.id, key)
  }

  /**
   * Returns the writes that a read must show, and its level, which is at least `level`. Returns
   * SESSION_NOT_MET if no level can guarantee them. That happens if the token no longer lists the
   * key, the writes may be on only a minority, and the replicas have changed since.
   */
  requirementOf(bucket: Bucket, key: Uint8Array, hash: Digest, level: QuorumLevel): SessionRead | SunwiseError {
    const need = requirementOf(this.#session, hash)
    const { dots } = need
    if (need.level === 'one') return { dots, level }
    const routing = this.#options.routing()
    const partition = partitionOfKey(key)
    if (need.level === 'all' && routing.changedAt(partition) > this.#session.epoch) {
      const message =
        'The session token no longer tracks this key, and the replicas of the key have changed; start a new session'
      return new SunwiseError('SESSION_NOT_MET', message)
    }
    const replicas = routing.readersOf(partition, bucket.n).length
    const isEnough = acksNeeded(level, replicas) >= acksNeeded(need.level, replicas)
    return { dots, level: isEnough ? level : need.level }
  }

  /** Adds the result of a read to the session. */
  recordRead(bucket: Bucket, key: Uint8Array, hash: Digest, { set, receipt }: Outcome): void {
    this.#session = afterRead(this.#session, hash, set, this.#options.actors, this.#isOnMajority(bucket, key, receipt))
  }

  /** Adds the result of an acknowledged write to the session. */
  recordWrite(bucket: Bucket, key: Uint8Array, hash: Digest, { set, receipt }: Outcome): void {
    this.#session = afterWrite(this.#session, hash, set, this.#options.actors, this.#isOnMajority(bucket, key, receipt))
  }

  get token(): Uint8Array {
    return encodeSession(this.#options.siphash, this.#session, this.#options.bytesMax)
  }

  /**
   * Returns whether a majority of the replicas responded. While a partition moves, both the old and
   * the new replicas need one.
   */
  #isOnMajority(bucket: Bucket, key: Uint8Array, { nodes = [] }: Receipt): boolean {
    const responded = new Set(nodes.filter(({ isFallback }) => !isFallback).map(({ node }) => node))
    return this.#options
      .routing()
      .writersOf(partitionOfKey(key), bucket.n)
      .every((group) => group.filter((node) => responded.has(node)).length >= acksNeeded('quorum', group.length))
  }
}

export function readInSession(response: ReadResponse, session: Uint8Array): ReadResponse {
  return { ...response, session }
}

/** Lists the fields, because a spread would drop `etag` and `context` where they are getters. */
export function writtenInSession(response: WriteResponse, session: Uint8Array): WriteResponse {
  const { etag, context, siblings, existed, value, modifiedAtMs, expiresAtMs, receipt } = response
  return { etag, context, siblings, existed, value, modifiedAtMs, expiresAtMs, receipt, session }
}

/** Adds the token of the whole batch to each response, so that a client can use any of them. */
export function resultsInSession(results: readonly BatchResult[], session: Uint8Array): readonly BatchResult[] {
  return results.map((result): BatchResult => {
    if ('error' in result) return result
    return result.op === 'get'
      ? { op: result.op, response: readInSession(result.response, session) }
      : { op: result.op, response: writtenInSession(result.response, session) }
  })
}
