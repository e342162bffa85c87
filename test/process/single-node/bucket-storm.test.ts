/**
 * Deletes and recreates buckets while all workers are busy. Once such a change is acknowledged, no
 * worker may still use the old buckets.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { scale } from '../../tier.ts'
import { ServerProcess } from '../server-process.ts'

const roundsWanted = Math.round(25 * scale)
const directory = temporaryDirectory()

test('Node: a recreated bucket shows no old values and loses no new writes (nightly)', async () => {
  await using server = await ServerProcess.start(directory, { flags: ['--shards', '2'] })
  const json = { 'content-type': 'application/json' }
  const keys = Array.from({ length: 8 }, (_, index) => `/v1/kv/storm/key-${index}`)
  let isOver = false
  // Large batches keep the workers busy in long iterations.
  const noises = Array.from({ length: 4 }, async (_, client) => {
    const operations = Array.from({ length: 1000 }, (_, index) => ({
      op: 'put',
      key: `noise ${client} ${index}`,
      value: 'x'.repeat(2000),
    }))
    while (!isOver) await server.request('POST', '/v1/batch/default', JSON.stringify(operations), json)
  })
  try {
    for (let round = 0; round < roundsWanted; round++) {
      const value = `round ${round}`
      const made = await server.request('PUT', '/v1/buckets/storm', '{}', json)
      assert.equal(made.status, 201)
      const writes = await Promise.all(keys.map((key) => server.request('PUT', key, value)))
      assert.ok(writes.every(({ status }) => status === 204))
      // Twice as many connections as keys, so that both workers get requests for each key.
      for (const { status, body } of await Promise.all([...keys, ...keys].map((key) => server.request('GET', key)))) {
        assert.equal(status, 200)
        assert.equal(body.toString(), value)
      }
      assert.equal((await server.request('DELETE', '/v1/buckets/storm')).status, 204)
      for (const { status } of await Promise.all([...keys, ...keys].map((key) => server.request('GET', key)))) {
        assert.equal(status, 404)
      }
    }
  } finally {
    isOver = true
    await Promise.all(noises)
  }
})
