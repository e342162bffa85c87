import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pauseMsMin } from '../../../src/base/pause-monitor.ts'
import { open } from '../../../src/index.ts'
import { withOptionNames } from '../../../src/node/embedded/library-errors.ts'

test('Flags become options, except in commands and in quoted text', () => {
  const kept = 'Cannot use "my --name". Run: sunwise cluster add --site west. Or "sunwise status --data-dir d"'
  assert.equal(
    withOptionNames(`${kept}, or set --site and --peer-ca`),
    `${kept}, or set \`site\` and \`peerCertificates.authority\``,
  )
})

test('open() sends the caller with a URL to connect()', () => assert.rejects(open('http://127.0.0.1:9'), /use connect/))

test('The errors of open() name cures that an application can apply (slow)', async () => {
  const refusal = await open(':memory:', { memoryBytes: 2 ** 20 }).catch(String)
  const advised = /at least `memoryBytes: (\d+) \* 2 \*\* 20`/.exec(String(refusal))
  assert.ok(advised, String(refusal))
  await using store = await open(':memory:', { memoryBytes: Number(advised[1]) * 2 ** 20, http: '127.0.0.1:0' })
  await assert.rejects(open(':memory:', { http: new URL(store.url!).host }), {
    code: 'ADDRESS_IN_USE',
    message: /:\d+ is in use\. If a dev server .*globalThis\.sunwiseStore/,
  })
  await store.putBucket('a', {}, { timeoutMs: 60_000 })
  await assert.rejects(
    store.putBucket('a', { timeoutMs: 1 } as never),
    /putBucket\(name, properties, \{ timeoutMs \}\)/,
  )
  await assert.rejects(store.deleteBucket('a', { signal: AbortSignal.abort() }), { code: 'ABORTED', outcome: 'none' })
})

test('A transaction that has only read says that it has changed nothing, even after a blocked thread (slow)', async () => {
  await using store = await open(':memory:')
  const strong = store.bucket('strong')
  const controller = new AbortController()
  const reads = [{ op: 'get', key: 'k' }] as const
  const calls = [
    // Behind an open write, the reads go to the shard, instead of ending at once.
    strong.put('k', 'v', { timeoutMs: 60_000 }),
    assert.rejects(strong.transaction([], reads, { signal: controller.signal }), { code: 'ABORTED', outcome: 'none' }),
    // The store notices the first limit, and the library the second, because the store's clock skips the pause.
    ...[1, 1.5 * pauseMsMin].map((timeoutMs) =>
      assert.rejects(strong.transaction([], reads, { timeoutMs }), { code: 'TIMEOUT', outcome: 'none' }),
    ),
  ]
  controller.abort()
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * pauseMsMin)
  await Promise.all(calls)
})
