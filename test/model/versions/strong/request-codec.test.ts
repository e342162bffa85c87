import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../../src/config.ts'
import { emptyKeyMetadata, timeMsMax } from '../../../../src/model/versions/strong/key-metadata.ts'
import {
  decodeIntent,
  decodeRequest,
  decodeResponse,
  encodeIntent,
  encodeResponse,
  type StepRequest,
} from '../../../../src/model/versions/strong/request-codec.ts'
import { toBytes, toHex } from '../../../support/bytes.ts'
import { encodeRequest } from '../../../support/engine/request-frames.ts'
import { operationOf, requestOf, writerOf } from './requests.ts'

const etag = { term: 1, sequence: 2 }
const etagHex = '0100000000000000 0200000000000000'
const get = operationOf('get', 'k')
const getHex = '04 00 0000 00000000 0000000000000000 00000000'
const decodeForKey = (bytes: Uint8Array) => decodeRequest(toBytes('k'), bytes)

function assertBytes<Value>(
  encode: (value: Value) => Uint8Array,
  decode: (bytes: Uint8Array) => Value | undefined,
  value: NoInfer<Value>,
  hex: string,
): void {
  const bytes = encode(value)
  assert.equal(toHex(bytes), hex.replaceAll(/\s/g, ''))
  assert.deepEqual(decode(bytes), value)
  assert.equal(decode(bytes.subarray(0, -1)), undefined, 'The last byte is needed')
}

test('writeRequest() is part of the peer protocol: its bytes never change', () => {
  const first = `14000000 ${'00'.repeat(32)} ${getHex}`
  assertBytes(encodeRequest, decodeForKey, requestOf(get, get), `00000000 ${first} 01000000 6b 14000000 ${getHex}`)
  const numbers = '0100000001000000 0300000000000000 0200000000000000 0400000000000000'
  for (const [flags, parts, recordKey] of [
    ['01', {}, ''],
    ['03', { recordKey: toBytes('r') }, '01000000 72'],
    ['05', { isRepeat: true }, ''],
  ] as const) {
    const writer = writerOf({ id: 2 ** 32 + 1, sequence: 3, openFrom: 2, timeMs: 4, ...parts })
    assertBytes(
      encodeRequest,
      decodeForKey,
      { writer, operations: [get] },
      `${flags}000000 14000000 ${numbers} ${getHex} ${recordKey}`,
    )
  }
  for (const ends of [false, true]) {
    const request = { writer: undefined, slotLock: { id: 5, ends }, operations: [get] }
    assertBytes(encodeRequest, decodeForKey, request, `${ends ? '18' : '08'}000000 ${first} 0500000000000000`)
  }
})

test('encodeResponse() is stored and sent to peers: its bytes never change', () => {
  const absent = { existed: false, etag: undefined, modifiedAtMs: undefined, expiresAtMs: 0, returned: undefined }
  const returned = { contentType: 'a/b', value: toBytes('v') }
  assertBytes(
    encodeResponse,
    decodeResponse,
    [absent, { ...absent, existed: true, etag }, { existed: true, etag, modifiedAtMs: 3, expiresAtMs: 4, returned }],
    `00 00 03 ${etagHex} 1f ${etagHex} 0300000000000000 0400000000000000 03000000 612f62 01000000 76`,
  )
  const failure = { code: 'CLOSED', isFinal: true, operation: 0x102, etag, closedMs: 0 } as const
  assertBytes(encodeResponse, decodeResponse, failure, `06 434c4f534544 03 0201 0000000000000000 ${etagHex}`)
  const refusal = { ...failure, isFinal: false, etag: undefined, closedMs: 5 }
  assertBytes(encodeResponse, decodeResponse, refusal, '06 434c4f534544 00 0201 0500000000000000')
  assert.deepEqual(decodeResponse(encodeResponse(failure).with(1, 0x58)), { ...failure, code: 'INTERNAL' })
})

test('encodeIntent() is stored and sent to peers: its bytes never change', () => {
  const metadataHex = `29000000 ${'00'.repeat(41)}`
  assertBytes(
    encodeIntent,
    decodeIntent,
    [
      { key: toBytes('a'), content: undefined, metadata: emptyKeyMetadata },
      {
        key: toBytes('b'),
        content: { expiresAtMs: 4, contentType: 'a/b', value: toBytes('v') },
        metadata: emptyKeyMetadata,
      },
    ],
    `01000000 61 ${metadataHex} 00 01000000 62 ${metadataHex} 01 0400000000000000 03000000 612f62 01000000 76`,
  )
})

test('decodeRequest() refuses requests beyond the limits', () => {
  const isTaken = (request: StepRequest): boolean => decodeForKey(encodeRequest(request)) !== undefined
  const withCount = (length: number): boolean => isTaken(requestOf(...Array.from({ length }, () => get)))
  const withKey = (bytes: number): boolean => isTaken(requestOf(get, operationOf('get', 'k'.repeat(bytes))))
  const withTime = (timeMs: number): boolean => isTaken({ writer: writerOf({ timeMs }), operations: [get] })
  const { transactionOperationsMax, keyBytesMax } = Limits
  assert.deepEqual([transactionOperationsMax, transactionOperationsMax + 1].map(withCount), [true, false])
  assert.deepEqual([0, keyBytesMax, keyBytesMax + 1].map(withKey), [false, true, false])
  assert.deepEqual([timeMsMax, timeMsMax + 1].map(withTime), [true, false])
  const bytes = encodeRequest({ writer: writerOf(), operations: [get] })
  for (const flags of [2, 4, 17, 33]) assert.equal(decodeForKey(bytes.with(0, flags)), undefined)
})
