/** The fast path reuses its objects, so a pipelined request leaves little garbage. */
import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { test } from 'node:test'
import type { Callback, ReadResponse, WriteResponse } from '../../../src/model/requests.ts'
import { allocatedBytes } from '../../support/allocated-bytes.ts'
import { Harness } from './http-harness.ts'

const depth = 64
const rounds = 400
const value = Buffer.alloc(100, 'x')
const receipt = { acks: 1, replicas: 1, degraded: false, durable: true, epoch: 1 }
const version = { etag: '0123456789abcdef', context: new Uint8Array(20), receipt, expiresAtMs: undefined }
const read: ReadResponse = { ...version, values: [{ value, contentType: 'text/plain', expiresAtMs: undefined }] }
const written: WriteResponse = { ...version, siblings: 1 }

for (const [method, rest, bytesMax] of [
  ['GET', '\r\n', 300],
  ['PUT', `Content-Length: ${value.length}\r\n\r\n${value}`, 450],
] as const) {
  test(`A pipelined ${method} allocates at most ${bytesMax} bytes outside of the router (slow)`, async () => {
    await using harness = await Harness.start()
    const requestOf = (_: unknown, key: number): string =>
      `${method} /v1/kv/default/key${key} HTTP/1.1\r\nHost: localhost\r\n${rest}`
    const requests = Buffer.from(Array.from({ length: depth }, requestOf).join(''))
    const waiting = new Array<Callback<WriteResponse>>(depth)
    let count = 0
    harness.router.get = (_bucket, _key, _options, done) => {
      done(undefined, read)
      if (++count === depth) setImmediate(endRound)
    }
    harness.router.mutate = (_bucket, _write, done) => {
      waiting[count++] = done
      if (count === depth) setImmediate(endRound)
    }
    let roundsLeft = 0
    let onEnd = (): void => {}
    const endRound = (): void => {
      // Writes end in reverse order, so that their responses have to wait.
      while (count > 0) waiting[--count]?.(undefined, written)
      if (--roundsLeft > 0) socket.write(requests)
      else onEnd()
    }
    await using socket = connect({
      host: '127.0.0.1',
      noDelay: true,
      port: harness.port,
      onread: { buffer: Buffer.alloc(1 << 16), callback: () => true },
    })
    socket.on('error', () => {})
    const run = (): Promise<void> =>
      new Promise((resolve) => {
        roundsLeft = rounds
        onEnd = resolve
        socket.write(requests)
      })
    // The first runs compile the code.
    let leastBytes = Number.POSITIVE_INFINITY
    for (let runs = 0; runs < 20 && leastBytes > bytesMax; runs++)
      leastBytes = Math.min(leastBytes, (await allocatedBytes(run)) / rounds / depth)
    assert.ok(leastBytes <= bytesMax, `${Math.round(leastBytes)} bytes per request`)
  })
}
