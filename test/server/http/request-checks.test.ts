/** What web pages of other origins get. test/browser/hostile-values.ts tries it in a browser. */
import assert from 'node:assert/strict'
import { testEveryPath } from './every-path.ts'

const stored = { headers: { 'Content-Type': 'text/javascript' }, body: 'attacked = 1' }

testEveryPath('A page of another origin gets the same refusal for every key', async (start) => {
  await using harness = await start()
  await harness.call('PUT', '/v1/kv/default/present', stored)
  for (const headers of [
    { 'Sec-Fetch-Site': 'cross-site', 'Sec-Fetch-Mode': 'no-cors', 'Sec-Fetch-Dest': 'script' },
    { 'Sec-Fetch-Site': 'cross-site', 'Sec-Fetch-Mode': 'navigate', 'Sec-Fetch-Dest': 'document' },
    { 'sec-fetch-site': 'same-site' },
    { Origin: 'http://evil.example' },
    { Origin: 'null' },
  ]) {
    for (const path of ['kv/default/present', 'kv/default/absent', 'kv/absent/key', 'kv/default', 'buckets']) {
      assert.equal((await harness.json('GET', `/v1/${path}`, { headers }))['code'], 'ORIGIN_REFUSED', path)
      for (const method of ['HEAD', 'DELETE'])
        assert.equal((await harness.call(method, `/v1/${path}`, { headers })).status, 403, `${method} ${path}`)
    }
    assert.equal((await harness.call('GET', '/healthz', { headers })).status, 200)
  }
  for (const site of ['same-origin', 'none']) {
    const { body } = await harness.call('GET', '/v1/kv/default/present', { headers: { 'Sec-Fetch-Site': site } })
    assert.equal(String(body), stored.body)
  }
})

testEveryPath('No response to a read may be embedded, whether the key exists or not', async (start) => {
  await using harness = await start()
  await harness.call('PUT', '/v1/kv/default/present', stored)
  for (const path of ['default/present', 'default/present?values=0', 'default/absent', 'absent/key', 'default']) {
    for (const method of ['GET', 'HEAD']) {
      const { headers } = await harness.call(method, `/v1/kv/${path}`)
      assert.deepEqual([headers['cross-origin-resource-policy'], headers['x-frame-options']], ['same-origin', 'DENY'])
    }
  }
})
