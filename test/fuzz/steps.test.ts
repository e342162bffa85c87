/** Fuzzes what peers send about strong buckets. A step must run on all that the decoders accept. */

import assert from 'node:assert/strict'
import { stampOfBallot } from '../../src/model/versions/ballot.ts'
import {
  decodeKeyMetadata,
  emptyKeyMetadata,
  encodeKeyMetadata,
  type KeyMetadata,
} from '../../src/model/versions/strong/key-metadata.ts'
import {
  decodeIntent,
  decodeRequest,
  decodeResponse,
  encodeIntent,
  encodeResponse,
  type StepRequest,
} from '../../src/model/versions/strong/request-codec.ts'
import { refusal } from '../../src/model/versions/strong/responses.ts'
import { runStep } from '../../src/model/versions/strong/step.ts'
import { metadataHeadBytes } from '../../src/model/versions/version-set.ts'
import { setOf, versionOf } from '../model/versions/sets.ts'
import { nowMs, operationOf, putOf, requestOf, writerOf } from '../model/versions/strong/requests.ts'
import { encodeRequest } from '../support/engine/request-frames.ts'
import { fuzz } from './fuzzing.ts'

const etag = { term: 1, sequence: 1 }
const content = { expiresAtMs: nowMs + 1, contentType: 'a/b', value: Uint8Array.of(1) }
const response = encodeResponse([
  { existed: true, etag, modifiedAtMs: nowMs, expiresAtMs: 1, returned: content },
]).slice()
const metadata: KeyMetadata = {
  ...emptyKeyMetadata,
  etag,
  replyCache: [{ id: 1, isKeyed: false, openFrom: 0, timeMs: nowMs, responses: [{ sequence: 0, response }] }],
}
const requests: readonly StepRequest[] = [
  { writer: writerOf(), operations: [putOf('a', '1', { condition: { ifMatch: [etag], ifNoneMatch: false } })] },
  {
    writer: writerOf({ id: 2, recordKey: Uint8Array.of(1) }),
    operations: [operationOf('delete', 'a'), operationOf('touch', 'b')],
  },
  requestOf(operationOf('get', 'a'), operationOf('check', 'b')),
]

function run(request: StepRequest, held: Uint8Array): void {
  const set = {
    ...setOf([versionOf(0, 1)], [{ actor: 0, counter: 1 }]),
    lastBlindStamp: stampOfBallot(etag.term, etag.sequence),
    metadata: held,
  }
  const input = { term: 1, nextETag: () => etag, nowMs, closedMs: 0, bytesMax: 1 << 20, setOf: () => set }
  const { responses, writes } = runStep(input, [request])
  assert.equal(responses.length, 1)
  assert.equal(decodeIntent(encodeIntent(writes))?.length, writes.length)
}

fuzz('a step runs any request that is accepted, and on any key metadata', () => {
  const held = encodeKeyMetadata(metadata).slice()
  return {
    inputs: [held, ...requests.map((request) => encodeRequest(request).slice())],
    check: (input, random) => {
      if (input.length >= metadataHeadBytes) run(random.pick(requests), input)
      const request = decodeRequest(requests[0]!.operations[0]!.key, input)
      if (request === undefined) return false
      assert.equal(Buffer.compare(encodeRequest(request), input), 0)
      run(request, held)
      return true
    },
  }
})

fuzz('responses, intents and key metadata that are accepted can be encoded again', () => ({
  inputs: [
    response,
    refusal('NOT_READY', nowMs).slice(),
    encodeIntent([content, undefined].map((each) => ({ key: content.value, content: each, metadata }))).slice(),
  ],
  check: (input) => {
    encodeKeyMetadata(decodeKeyMetadata(input))
    const [results, intent] = [decodeResponse(input), decodeIntent(input)]
    if (results !== undefined) assert.notEqual(decodeResponse(encodeResponse(results)), undefined)
    if (intent !== undefined) assert.equal(decodeIntent(encodeIntent(intent))?.length, intent.length)
    return results !== undefined || intent !== undefined
  },
}))
