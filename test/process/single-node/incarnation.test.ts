/**
 * Tests when a node takes a new actor: exactly when writes of its old actor may be lost. If a
 * counter went backwards under the old actor, writes would be lost silently. A new actor for every
 * start would make contexts grow.
 */
import assert from 'node:assert/strict'
import { cpSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { temporaryPath } from '../../support/temporary-directory.ts'
import { pathOf, ServerProcess } from '../server-process.ts'

const flagsOf = (durability: string): string[] => ['--shards', '1', '--durability', durability]

/** Writes a new key, and returns the last actor in the context of the response. */
async function actorOf(server: ServerProcess, query = ''): Promise<string> {
  const key = `new key ${Math.random()}`
  const response = await server.request('PUT', pathOf(key) + query, 'value')
  assert.equal(response.status, 204)
  return Buffer.from(String(response.headers['sunwise-context']), 'base64url').subarray(5, 13).toString('hex')
}

type Run = { readonly durability: string; readonly query?: string; readonly ending: 'stop' | 'kill' }

for (const { durability, query, ending, isKept } of [
  { durability: 'sync', ending: 'stop', isKept: true },
  { durability: 'sync', ending: 'kill', isKept: true },
  { durability: 'os', ending: 'stop', isKept: true },
  { durability: 'os', ending: 'kill', isKept: false },
  { durability: 'interval', ending: 'kill', isKept: false },
  { durability: 'sync', query: '?durability=os', ending: 'stop', isKept: true },
  { durability: 'sync', query: '?durability=os', ending: 'kill', isKept: false },
] satisfies (Run & { readonly isKept: boolean })[]) {
  const mode = `${durability}${query === undefined ? '' : ` with ${query}`}, then ${ending}`
  test(`Node: after a run with ${mode}, its actor is ${isKept ? 'kept' : 'new'} (slow)`, {
    timeout: 120_000,
  }, async () => {
    const directory = temporaryPath()
    let before: string
    {
      await using server = await ServerProcess.start(directory, { flags: flagsOf(durability) })
      before = await actorOf(server, query)
      if (ending === 'kill') await server.kill()
      else assert.equal((await server.stop()).code, 0)
    }
    await using server = await ServerProcess.start(directory, { flags: flagsOf('sync') })
    const now = await actorOf(server)
    if (isKept) assert.equal(now, before)
    else assert.notEqual(now, before)
  })
}

test('Node: a server on a copied directory uses a new actor, and the original keeps its own (slow)', {
  timeout: 120_000,
}, async () => {
  const directory = temporaryPath()
  const copy = temporaryPath()
  let before: string
  {
    await using server = await ServerProcess.start(directory, { flags: flagsOf('sync') })
    before = await actorOf(server)
    assert.equal((await server.request('PUT', pathOf('key'), 'of the first')).status, 204)
    await server.stop()
  }
  cpSync(directory, copy, { recursive: true })
  await using original = await ServerProcess.start(directory, { flags: flagsOf('sync') })
  await using clone = await ServerProcess.start(copy, { flags: flagsOf('sync') })
  assert.equal(await actorOf(original), before)
  assert.notEqual(await actorOf(clone), before)
  assert.equal((await clone.request('GET', pathOf('key'))).body.toString(), 'of the first')
  assert.equal((await clone.request('PUT', pathOf('key'), 'of the second')).status, 204)
  assert.equal((await clone.request('GET', pathOf('key'))).body.toString(), 'of the second')
})

test('Node: a directory restored in place from an older copy uses a new actor (slow)', {
  timeout: 120_000,
}, async () => {
  const directory = temporaryPath()
  const backup = temporaryPath()
  const live = async (): Promise<string> => {
    await using server = await ServerProcess.start(directory, { flags: flagsOf('sync') })
    const actor = await actorOf(server)
    await server.stop()
    return actor
  }
  const before = await live()
  cpSync(directory, backup, { recursive: true })
  // The restore discards this write, but clients still have its context.
  assert.equal(await live(), before)
  for (const name of readdirSync(directory)) rmSync(join(directory, name), { recursive: true })
  cpSync(backup, directory, { recursive: true })
  assert.notEqual(await live(), before)
})
