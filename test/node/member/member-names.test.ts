/** Commands and errors name nodes as their operators do. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import { succeed, sunwise } from '../../cli/run-command.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'

test('Commands operate a cluster of applications through --data-dir, and show no node id (nightly)', async () => {
  const root = temporaryDirectory()
  const options = { shards: 1, memoryBytes: 128 * 2 ** 20, durability: 'os' } as const
  const local = `--data-dir ${join(root, 'one')} --timeout 30s`
  const shown = async (line: string, code = 0): Promise<string> => {
    const outcome = await sunwise(`${line} ${local}`)
    const text = outcome.output + outcome.errors
    assert.equal(outcome.code, code, text)
    assert.doesNotMatch(text, /\b[0-9a-f]{16}\b/)
    return text
  }
  await using one = await open({ ...options, dir: join(root, 'one'), name: 'one', peer: '127.0.0.1:0' })
  const aborted = new AbortController()
  const joining = { join: [one.peerAddress!], manualJoin: true, signal: aborted.signal }
  const opening = open({ ...options, ...joining, dir: join(root, 'two'), name: 'two' })
  await using held = new AsyncDisposableStack()
  held.defer(async () => {
    aborted.abort()
    await (await opening.catch(() => undefined))?.close()
  })
  await until('the node waits', async () =>
    /^two .* waiting /m.test((await succeed(`cluster members ${local}`)).output),
  )
  assert.match(await shown('cluster add two --dry-run'), /^two +0 +1024 /m)
  assert.match(await shown('cluster add two'), /^two joins/)
  const two = await opening
  assert.match(await shown('status --wait 50s'), /^All 2 nodes are up.*\n\nname .*\none +up .*\ntwo +up /)
  assert.match(await shown('cluster ring'), /^\d+ +one two /m)
  assert.match(await shown('cluster explain missing'), /^two +0 /m)
  assert.match(await shown('cluster add two', 4), /two is not waiting to join/)

  await two.close()
  await until('it is missed', async () => / down /.test((await succeed(`cluster members ${local}`)).output))
  assert.match(await shown('status', 7), /\bSince .*\btwo\b/)
  assert.match(await shown('cluster remove two', 4), /Cannot remove two while it is down/)
  assert.match(await shown('cluster remove two --force --yes'), /two will be removed/)
})
