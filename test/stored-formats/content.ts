/**
 * The content of the stored directories and backups. Later builds check the same content, so only
 * add to it, and check an addition only from the cluster version that has it.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import type { Client } from '../../src/client/connect.ts'
import { program } from '../support/test-process.ts'

/** Returns the files of a cluster version: a data directory as a tar file, and a backup. */
export function filesOf(clusterVersion: number): { readonly directory: string; readonly backup: string } {
  const folder = join(import.meta.dirname, `version-${clusterVersion}`)
  return { directory: join(folder, 'directory.tar.gz'), backup: join(folder, 'backup.sunwise') }
}

/** Runs `sunwise` on a data directory, and returns its output. Throws if it fails. */
export function runCommand(directory: string, words: readonly string[], input: string | Uint8Array = ''): Buffer {
  return execFileSync(process.execPath, [program, ...words, '--data-dir', directory], { input, stdio: 'pipe' })
}

/** The directory is that of a cluster of one node, so that it has the rows of a member too. */
export const serverFlags = ['--peer', '127.0.0.1:0', '--insecure', '--shards', '1', '--memory', '96mb']
export const admin = { name: 'ada', password: 'a stored password' }

const expiresAtMs = Date.UTC(2100, 0)
/** More than the node's memory holds. It pushes the first keys into tables, and compresses to almost nothing. */
const ballast = { keys: 400, value: new Uint8Array(256 * 1024) }
/** Each kind of value is written twice: before the ballast, and after it, where it stays in the log. */
const places = ['table', 'log'] as const

/** Their index has long separators. */
const paths = Array.from({ length: 64 }, (_, index) => `${'folder/'.repeat(28)}{paths}/${index}`)

export async function writeContent(client: Client): Promise<void> {
  const merging = await client.putBucket('merging', { conflict: 'merge' })
  const strong = client.bucket('strong')
  for (const place of places) {
    await client.put(`${place}:text`, 'text')
    await client.put(`${place}:typed`, Uint8Array.of(0, 255), { contentType: 'x/y', expiresAtMs })
    const { context } = await client.put(`${place}:siblings`, 'first')
    for (const value of ['a', 'b']) await client.put(`${place}:siblings`, value, { context })
    await client.put(`${place}:deleted`, 'gone')
    await client.delete(`${place}:deleted`)
    await merging.increment(`${place}:counter`, 3)
    await merging.edit(`${place}:set`, { add: ['member'] })
    await strong.increment(`{${place}}:counter`, 5, { idempotencyKey: place })
    await strong.transaction(
      [],
      ['a', 'b'].map((value) => ({ op: 'put', key: `{${place}}:${value}`, value })),
    )
    if (place === 'log') continue
    for (const path of paths) await client.put(path, path.repeat(20))
    for (let index = 0; index < ballast.keys; index++) await client.put(`ballast:${index}`, ballast.value)
  }
}

export async function checkContent(client: Client, clusterVersion: number): Promise<void> {
  const [merging, strong] = [client.bucket('merging'), client.bucket('strong')]
  for (const place of places) {
    assert.equal((await client.get(`${place}:text`))?.text(), 'text')
    const typed = (await client.get(`${place}:typed`))!
    assert.deepEqual([[...typed.value], typed.contentType, typed.expiresAtMs], [[0, 255], 'x/y', expiresAtMs])
    const { values } = (await client.get(`${place}:siblings`))!
    assert.deepEqual(values.map((value) => value.text()).sort(), ['a', 'b'])
    assert.equal(await client.get(`${place}:deleted`), undefined)
    assert.deepEqual((await merging.get(`${place}:set`))?.json(), ['member'])
    for (const value of ['a', 'b']) assert.equal((await strong.get(`{${place}}:${value}`))?.text(), value)
    // The old records must also take new writes.
    assert.equal((await merging.increment(`${place}:counter`, 1)).total, 4)
    assert.equal((await strong.increment(`{${place}}:counter`, 1)).total, 6)
  }
  assert.equal((await client.get('ballast:0'))?.value.length, ballast.value.length)
  if (clusterVersion < 3) return
  for (const path of paths) assert.equal((await client.get(path))?.text(), path.repeat(20))
  assert.equal(await client.count({ prefix: 'ballast:' }), ballast.keys)
}
