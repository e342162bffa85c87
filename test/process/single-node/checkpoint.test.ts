/**
 * Kills `sunwise checkpoint` and the server at random times, under load. Each checkpoint that
 * exists afterwards contains every write that was acknowledged before it started.
 */
import assert from 'node:assert/strict'
import { randomInt } from 'node:crypto'
import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { type ProcessExit, program, TestProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { Witness } from '../../support/witness.ts'
import { scale } from '../../tier.ts'
import { bulky, readBack, startLoad } from '../load.ts'
import { ServerProcess } from '../server-process.ts'

/** Reports later writes to its forks as unknown: they may or may not be in the checkpoint. */
class ForkedWitness extends Witness {
  readonly forks = new Set<Witness>()

  fork(): Witness {
    const fork = this.copy()
    this.forks.add(fork)
    return fork
  }

  override acknowledged(key: string, value: string | undefined): void {
    super.acknowledged(key, value)
    for (const fork of this.forks) fork.unknown(key, value)
  }

  override unknown(key: string, value: string | undefined): void {
    super.unknown(key, value)
    for (const fork of this.forks) fork.unknown(key, value)
  }
}

const command = (...words: readonly string[]) => new TestProcess([process.execPath, program, ...words])

async function run(...words: readonly string[]): Promise<ProcessExit> {
  const ended = await command(...words).end()
  assert.equal(ended.code, 0, `${words.join(' ')}: ${ended.stderr}`)
  return ended
}

test('sunwise checkpoint: a kill of the command or the server leaves a complete directory or none (nightly)', {
  timeout: 300_000 * scale,
}, async (context) => {
  const root = temporaryDirectory(context)
  const [data, checkpoints] = [join(root, 'data'), join(root, 'checkpoints')]
  const witness = new ForkedWitness()
  const flags = ['--durability', 'os', '--shards', '2', '--memory', '140mb']
  const create = (name: string) => ['checkpoint', join(checkpoints, name), '--data-dir', data, '-o', 'json']
  const tally = { cutShort: 0, wentThrough: 0, nodeKills: 0, restored: 0 }
  for (let round = 0; round < Math.ceil(2 * scale); round++) {
    await using server = await ServerProcess.start(data, { flags })
    assert.deepEqual(await readBack(server, witness), [], `Round ${round}; ${root} is kept`)
    const load = startLoad(server, witness, 8, bulky)
    await until('four tables are written', () => readdirSync(join(data, 'tables')).length >= 4)

    const atStart = witness.fork()
    for (let kill = 0; kill < 3; kill++) {
      const attempt = command(...create(`killed-${kill}`))
      await sleep(150 + randomInt(400))
      if ((await attempt.kill()).code === 0) tally.wentThrough++
      else tally.cutShort++
    }
    const before = witness.fork()
    const made = JSON.parse((await run(...create('whole'))).stdout) as { files: number }
    witness.forks.delete(before)
    assert.ok(made.files > 4)
    for (const code of load.refusals.keys()) assert.match(code, /^(OVERLOADED|TIMEOUT)$/)

    // The server is killed during the next checkpoint.
    const attempt = command(...create('server-killed'))
    await sleep(150 + randomInt(300))
    await server.kill()
    const cut = await attempt.end()
    if (cut.code !== 0) assert.match(cut.stderr, /NOT_READY|DISK_FAILED/)
    tally.nodeKills++
    await load.stop()
    witness.forks.clear()

    for (const name of readdirSync(checkpoints).filter((each) => !each.endsWith('.part'))) {
      const directory = join(checkpoints, name)
      await run('verify', '--data-dir', directory)
      await using copy = await ServerProcess.start(directory, { flags: ['--shards', '1', '--memory', '96mb'] })
      assert.deepEqual(await readBack(copy, name === 'whole' ? before : atStart.copy()), [], `${directory} is kept`)
      assert.equal((await copy.stop()).code, 0)
      tally.restored++
    }
    rmSync(checkpoints, { recursive: true })
  }
  context.diagnostic(JSON.stringify(tally))
  assert.ok(tally.cutShort > 0, 'At least one checkpoint was interrupted')
  assert.ok(tally.restored >= tally.nodeKills + tally.wentThrough)
})
