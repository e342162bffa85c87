/** Tests a member whose clock is hours ahead of the others. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'
import { foundCluster } from './found-cluster.ts'
import type { ServerProcess } from './server-process.ts'

async function keysAt(server: ServerProcess): Promise<string[]> {
  const keys: string[] = []
  for (let where = ''; ; ) {
    const { body } = await server.request('GET', `/v1/kv/default${where}`)
    const page = JSON.parse(body.toString()) as { keys: { key: string }[]; cursor?: string; complete: boolean }
    keys.push(...page.keys.map(({ key }) => key))
    if (page.complete) return keys
    where = `?cursor=${page.cursor!}`
  }
}

test('A member whose clock is 3 hours ahead keeps unexpired values and warns about its clock (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const fast = { NODE_OPTIONS: `--import=${join(import.meta.dirname, 'fast-clock.ts')}` }
  const flags = ['--shards', '1', '--memory', '96mb']
  await using held = new AsyncDisposableStack()
  const all = await foundCluster(held, [
    { directory: join(directory, 'n1'), flags },
    { directory: join(directory, 'n2'), flags },
    { directory: join(directory, 'n3'), flags, env: fast },
  ])
  const [first, , third] = all
  const path = '/v1/kv/default/session'
  const isWritten = async (): Promise<boolean> =>
    (await first.request('PUT', `${path}?ttl=1h&w=all`, 'Ada')).status === 204
  await until('three replicas take a value', isWritten)
  const warnings = async (): Promise<string> => (await third.request('GET', '/readyz')).body.toString()
  await until('the third one knows of its clock', async () => /10800 s ahead/.test(await warnings()))
  // The log has only the first measurement. A slow round trip makes it up to 2 s too small.
  await until('it says so in its log', () => /clock of \w+ is (1079[89]|10800) s ahead/.test(third.stderr))
  for (const at of all) {
    const { status, body } = await at.request('GET', `${path}?r=one`)
    assert.deepEqual([status, body.toString()], [200, 'Ada'], `Read at ${all.indexOf(at)}`)
    assert.deepEqual(await keysAt(at), ['session'])
  }
  assert.match(await warnings(), /Correct it with NTP/)
  for (let index = 0; index < 12; index++) {
    assert.equal((await third.request('PUT', `${path}${index}?ttl=1h`, 'Ada')).status, 204)
    const expires = (await first.request('GET', `${path}${index}`)).headers['sunwise-expires']
    const leftMs = Number(expires) - Date.now()
    assert.ok(leftMs > 3_000_000 && leftMs < 3_700_000, `It expires at ${expires}`)
  }
})
