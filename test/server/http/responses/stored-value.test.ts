import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReadResponse, Receipt, WriteResponse } from '../../../../src/model/requests.ts'
import { JsonBytes } from '../../../../src/server/http/responses/json-bytes.ts'
import {
  appendWrite,
  pushContentType,
  pushReceipt,
  readMembers,
  receiptMembers,
} from '../../../../src/server/http/responses/stored-value.ts'
import { fc } from '../../../support/property.ts'

const receipt: Receipt = { acks: 2, replicas: 3, degraded: false, durable: true, epoch: 1 }

test('A receipt reports acks, replicas and whether it is degraded', () => {
  const headers: string[] = []
  pushReceipt(headers, receipt)
  pushReceipt(headers, { ...receipt, acks: 9, replicas: 12, degraded: true })
  assert.deepEqual(headers, ['Sunwise-Acks', '2/3', 'Sunwise-Acks', '9/12', 'Sunwise-Degraded', '1'])
  assert.equal(receiptMembers(receipt, false), ',"acks":"2/3"')
  const degraded = { ...receipt, acks: 9, replicas: 12, degraded: true }
  assert.equal(receiptMembers(degraded, false), ',"acks":"9/12","degraded":true')
  assert.deepEqual(JSON.parse(`{"x":1${receiptMembers(degraded, true)}}`).receipt, degraded)
})

test('A value is returned as JSON text only if it is UTF-8, and round-trips either way (slow)', () => {
  fc.assert(
    fc.property(
      fc.oneof(
        fc.uint8Array(),
        fc.string({ unit: 'binary' }).map((text) => new TextEncoder().encode(text)),
      ),
      (value) => {
        const response: ReadResponse = {
          values: [{ value, contentType: 'a"b', expiresAtMs: 5 }],
          etag: '00',
          context: new Uint8Array([255]),
          receipt,
        }
        const parsed = JSON.parse(`{"x":1${readMembers(response)}}`)
        const back = parsed.value === undefined ? Buffer.from(parsed.value64, 'base64') : Buffer.from(parsed.value)
        assert.deepEqual(new Uint8Array(back), value)
        assert.equal(parsed.contentType, 'a"b')
        assert.equal(parsed.expiresAtMs, 5)
        assert.equal(parsed.context, '_w')
      },
    ),
    { numRuns: 500 },
  )
})

test('A write result omits members without a value', () => {
  const writeMembers = (response: WriteResponse): string => {
    const json = new JsonBytes()
    appendWrite(json, response)
    return json.takeText()
  }
  const nothing = { etag: undefined, context: undefined, siblings: 0, expiresAtMs: undefined, receipt }
  assert.equal(writeMembers(nothing), '')
  const all = { etag: '00', context: new Uint8Array([255]), siblings: 2, expiresAtMs: 7, receipt }
  assert.equal(writeMembers(all), ',"etag":"00","context":"_w","siblings":2,"expiresAtMs":7')
})

test('Every content type but known harmless ones gets a Content-Security-Policy', () => {
  const headersOf = (type: string): string[] => {
    const headers: string[] = []
    pushContentType(headers, type)
    return headers
  }
  assert.ok(!headersOf('application/json').includes('Content-Security-Policy'))
  for (const type of ['text/html', 'image/svg+xml', 'application/xml', 'APPLICATION/JSON']) {
    assert.ok(headersOf(type).includes('Content-Security-Policy'), type)
  }
  assert.equal(headersOf('')[1], 'application/octet-stream')
})
