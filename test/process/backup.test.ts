/**
 * Kills `sunwise backup` and the server at random times, under load. A backup contains every write
 * that was acknowledged before it started. An interrupted attempt damages no earlier backup, and
 * the server keeps running.
 */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { type ProcessExit, program, TestProcess } from '../support/test-process.ts'
import { until } from '../support/wait.ts'
import { Witness } from '../support/witness.ts'
import { scale } from '../tier.ts'
import { bulky, readBack, startLoad } from './load.ts'
import { ServerProcess } from './server-process.ts'

/** Reports later writes to `fork` as unknown: they may or may not be in the backup. */
class ForkedWitness extends Witness {
  fork: Witness | undefined

  override acknowledged(key: string, value: string | undefined): void {
    super.acknowledged(key, value)
    this.fork?.unknown(key, value)
  }

  override unknown(key: string, value: string | undefined): void {
    super.unknown(key, value)
    this.fork?.unknown(key, value)
  }
}

const command = (...words: readonly string[]) => new TestProcess([process.execPath, program, ...words])

async function run(...words: readonly string[]): Promise<ProcessExit> {
  const ended = await command(...words).end()
  assert.equal(ended.code, 0, `${words.join(' ')}: ${ended.stderr}`)
  return ended
}

test('sunwise backup: killing the backup process or the server under load damages no backup (slow)', {
  timeout: 300_000 * scale,
}, async (context) => {
  const root = temporaryDirectory(context)
  const [data, backups] = [join(root, 'data'), join(root, 'backups')]
  const witness = new ForkedWitness()
  const flags = ['--durability', 'os', '--shards', '2', '--memory', '140mb']
  const create = ['backup', 'create', backups, '--files', '--data-dir', data, '-o', 'json'] as const
  const tally = { cutShort: 0, wentThrough: 0, nodeKills: 0, restored: 0 }
  for (let round = 0; round < Math.ceil(2 * scale); round++) {
    await using server = await ServerProcess.start(data, { flags })
    assert.deepEqual(await readBack(server, witness), [], `Round ${round}; ${root} is kept`)
    const load = startLoad(server, witness, 8, bulky)
    await until('four tables are written', () => readdirSync(join(data, 'tables')).length >= 4)

    for (let kill = 0; kill < 3; kill++) {
      const attempt = command(...create)
      await sleep(150 + randomInt(400))
      if ((await attempt.kill()).code === 0) tally.wentThrough++
      else tally.cutShort++
    }
    const before = witness.copy()
    witness.fork = before
    const made = JSON.parse((await run(...create)).stdout) as { number: number; files: number }
    witness.fork = undefined
    assert.ok(made.files > 4)
    for (const code of load.refusals.keys()) assert.match(code, /^(OVERLOADED|TIMEOUT)$/)

    // The server is killed during the next backup.
    const attempt = command(...create)
    await sleep(150 + randomInt(300))
    await server.kill()
    const cut = await attempt.end()
    if (cut.code !== 0) assert.match(cut.stderr, /NOT_READY|DISK_FAILED/)
    tally.nodeKills++
    await load.stop()

    const number = String(made.number)
    await run('backup', 'verify', backups, '--number', number)
    const restored = join(root, `restored-${round}`)
    await run('backup', 'restore', backups, '--number', number, '--files', '--data-dir', restored)
    await using copy = await ServerProcess.start(restored, { flags: ['--shards', '1', '--memory', '96mb'] })
    assert.deepEqual(await readBack(copy, before), [], `Round ${round}; ${root} is kept`)
    assert.equal((await copy.stop()).code, 0)
    rmSync(restored, { recursive: true, force: true })
    tally.restored++
  }
  context.diagnostic(JSON.stringify(tally))
  assert.ok(tally.cutShort > 0, 'At least one backup was interrupted')
  const listed = (await run('backup', 'list', backups, '-o', 'json')).stdout.trim().split('\n')
  assert.ok(listed.length >= tally.restored && listed.length <= 7)
})
