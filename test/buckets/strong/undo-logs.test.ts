import assert from 'node:assert/strict'
import { test } from 'node:test'
import { UndoLogs, type UndoScope } from '../../../src/buckets/strong/undo-logs.ts'
import { emptyKeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import { encodeUndoPage, encodeUndoRequest, UndoKind } from '../../../src/model/versions/strong/undo-codec.ts'
import { toBytes, toHex } from '../../support/bytes.ts'

const scope = { bucketId: 2, partition: 5, term: 7 }
const open = (logs: UndoLogs, at = scope): Uint8Array =>
  logs.respond(at, encodeUndoRequest({ kind: UndoKind.open, token: toBytes('nonce') }), 0)!
const responds = (logs: UndoLogs, token: Uint8Array, at: UndoScope = scope, after?: Uint8Array): boolean =>
  logs.respond(at, encodeUndoRequest({ kind: UndoKind.read, token, after, upTo: toBytes('z') }), 0) !== undefined

test('An undo log responds only in its term, and a late copy of its request does not replace it', () => {
  const logs = new UndoLogs()
  const token = open(logs)
  assert.ok(responds(logs, token))
  const later = { ...scope, term: 8 }
  assert.ok(!responds(logs, token, later))
  open(logs)
  assert.ok(!responds(logs, token))
  const otherLeader = new UndoLogs()
  open(otherLeader, later)
  assert.ok(!responds(otherLeader, token, later))
})

test('An undo log refuses to repeat a page whose keys it has forgotten', () => {
  const logs = new UndoLogs()
  const token = open(logs)
  const results = ['b', 'b', 'a'].map((after) => responds(logs, token, scope, toBytes(after)))
  assert.deepEqual(results, [true, true, false])
})

test('Undo logs stay within their limit by dropping the largest', () => {
  const logs = new UndoLogs(10_000)
  const other = { ...scope, partition: 6 }
  const [large, small] = [open(logs), open(logs, other)]
  const content = { value: new Uint8Array(10_000), contentType: '', expiresAtMs: 0 }
  logs.record(scope, () => [{ key: toBytes('k'), content, metadata: emptyKeyMetadata }])
  assert.deepEqual([responds(logs, large), responds(logs, small, other)], [false, true])
})

test('Format of undo logs: requests and responses are fixed', () => {
  const token = Uint8Array.of(0xaa)
  assert.equal(toHex(encodeUndoRequest({ kind: UndoKind.open, token })), '0101000000aa')
  const read = encodeUndoRequest({ kind: UndoKind.read, token, after: Uint8Array.of(0xbb) })
  assert.equal(toHex(read), '0201000000aa0000000001000000bb00000000')
  assert.equal(toHex(encodeUndoPage({ states: [], isCut: false })), '00')
})
