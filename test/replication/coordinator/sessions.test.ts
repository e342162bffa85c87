import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SipHash } from '../../../src/base/siphash.ts'
import { Limits } from '../../../src/config.ts'
import { OpenSession, sessionOf } from '../../../src/replication/coordinator/sessions.ts'
import type { Routing } from '../../../src/replication/replica/routing.ts'
import type { QuorumLevel, Receipt } from '../../../src/replication/requests.ts'
import { ActorRegistry } from '../../../src/versions/actor-registry.ts'
import { encodeSession, newSession, type Session } from '../../../src/versions/session-token.ts'
import { add, emptyVersionSet } from '../../../src/versions/version-set.ts'
import { bucketOf } from '../../support/bucket.ts'

const siphash = new SipHash(new Uint8Array(16))
const bucket = bucketOf({ name: 'some' })
const key = Uint8Array.of(1)
const actors = new ActorRegistry()
const version = {
  tombstone: false,
  expiresAtMs: 0,
  stamp: undefined,
  isBlind: false,
  contentType: '',
  value: new Uint8Array(0),
}
const set = add(emptyVersionSet, { ...version, actor: actors.indexOf(5, 6), counter: 1 })

/**
 * Opens a session in a cluster with these replica groups. Two groups mean that the key moves.
 * `changedAt` is the epoch of the last change.
 */
function opened(
  session: Session,
  groups: readonly (readonly string[])[] = [['a', 'b', 'c']],
  changedAt = 1,
): OpenSession {
  const routing = { readersOf: () => groups[0]!, writersOf: () => groups, changedAt: () => changedAt }
  return new OpenSession({ siphash, actors, routing: () => routing as unknown as Routing, bytesMax: 4096 }, session)
}

function levelOf(session: OpenSession, level: QuorumLevel): QuorumLevel | string {
  const need = session.requirementOf(bucket, key, session.hashOf(bucket, key), level)
  return need instanceof SunwiseError ? need.code : need.level
}

const receiptOf = (...nodes: readonly string[]): Receipt => ({
  acks: nodes.length,
  replicas: 3,
  sloppy: false,
  durable: true,
  epoch: 1,
  nodes: nodes.map((node) => ({ node: node.slice(0, 1), isFallback: node.endsWith('*'), isDurable: true })),
})

test('OpenSession raises the read level only for keys that may have been dropped from its token', () => {
  assert.equal(levelOf(opened(newSession(1)), 'one'), 'one')
  const left = (dropped: Session['dropped']): OpenSession => opened({ ...newSession(1), dropped })
  assert.deepEqual(
    (['one', 1, 'quorum', 2, 'all', 3] as const).map((level) => levelOf(left('onMajority'), level)),
    ['quorum', 'quorum', 'quorum', 2, 'all', 3],
  )
  assert.deepEqual(
    (['one', 'quorum', 2, 3] as const).map((level) => levelOf(left('onFew'), level)),
    ['all', 'all', 'all', 3],
  )
})

test('OpenSession refuses a key seen on too few replicas after its replicas have changed', () => {
  const session: Session = { ...newSession(4), dropped: 'onFew' }
  assert.equal(levelOf(opened(session, undefined, 4), 'one'), 'all')
  assert.equal(levelOf(opened(session, undefined, 5), 'one'), 'SESSION_NOT_MET')
  assert.equal(levelOf(opened({ ...session, dropped: 'onMajority' }, undefined, 5), 'one'), 'quorum')
})

test('OpenSession needs majorities of the old and the new replicas, and ignores fallbacks', () => {
  const isOnMajority = (groups: readonly (readonly string[])[], ...nodes: readonly string[]): boolean => {
    const session = opened(newSession(1), groups)
    session.recordWrite(bucket, key, session.hashOf(bucket, key), { set, receipt: receiptOf(...nodes) })
    const reported = sessionOf(siphash, [session.token], 1)
    assert.ok(!(reported instanceof SunwiseError))
    return reported.keys[0]!.isOnMajority
  }
  const stable = [['a', 'b', 'c']]
  const moving = [
    ['a', 'b', 'c'],
    ['c', 'd', 'e'],
  ]
  assert.deepEqual([isOnMajority(stable, 'a'), isOnMajority(stable, 'a', 'b')], [false, true])
  assert.equal(isOnMajority(stable, 'a', 'b*'), false)
  assert.deepEqual([isOnMajority(moving, 'a', 'b', 'c'), isOnMajority(moving, 'a', 'c', 'd')], [false, true])
})

test('sessionOf() accepts a limited number of tokens and refuses invalid ones', () => {
  const token = encodeSession(siphash, newSession(7))
  const codeOf = (tokens: readonly Uint8Array[]): string | number => {
    const session = sessionOf(siphash, tokens, 9)
    return session instanceof SunwiseError ? session.code : session.epoch
  }
  assert.deepEqual([codeOf([]), codeOf([token]), codeOf(Array(Limits.sessionTokensMax).fill(token))], [9, 7, 7])
  assert.equal(codeOf(Array(Limits.sessionTokensMax + 1).fill(token)), 'BAD_SESSION')
  assert.equal(codeOf([token, new Uint8Array(3)]), 'BAD_SESSION')
})
