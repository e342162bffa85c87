/**
 * Measures how the costs of one node grow with its data. It needs Linux, and 30 GB of disk.
 *
 *   node test/soak/large.ts [--keys N] [--memory MIB] [--shared]
 *
 * It loads values of 1 KB up to an eighth, a quarter, half and all of the keys. At each size it
 * kills the process, starts it again, waits for compactions, and measures and checks gets and lists.
 * At the end it deletes every second key. `--shared` records that the machine has other work.
 *
 * It writes docs/evidence/large.json after each size. If a check fails, the data directory is kept.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { availableParallelism, loadavg, tmpdir, totalmem } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { type SourceUnderTest, sourceUnderTest } from '../source-under-test.ts'
import { type Figures, keyOf, keysPerUser, LargeStore, type Phase, shards, valueBytes } from './large-phases.ts'

export type LargeSize = Pick<Figures, 'load' | 'read'> & {
  readonly firstKey: number
  readonly keys: number
  readonly loadAverage: number
}

/** The file docs/evidence/large.json. */
export type LargeEvidence = SourceUnderTest & {
  readonly at: string
  readonly node: string
  readonly machine: { readonly cores: number; readonly memoryBytes: number; readonly isShared: boolean }
  readonly memoryBytes: number
  readonly shards: number
  readonly keyBytes: number
  readonly valueBytes: number
  readonly sizes: LargeSize[]
  halfDeleted?: Figures['delete']
}

const project = join(import.meta.dirname, '..', '..')

function runPhase<Name extends Phase['name']>(name: Name, plan: Omit<Phase, 'name'>): Figures[Name] {
  const words = [import.meta.filename, '--phase', JSON.stringify({ name, ...plan })]
  const { stdout } = spawnSync(process.execPath, words, { stdio: ['ignore', 'pipe', 'inherit'], encoding: 'utf8' })
  if (stdout === '') throw new Error(`The phase "${name}" failed. Its data is in ${plan.directory}`)
  writeSync(1, `${new Date().toISOString()} ${name} ${plan.keys}: ${stdout}\n`)
  return JSON.parse(stdout) as Figures[Name]
}

function measure(allKeys: number, memoryBytes: number, isShared: boolean): void {
  if (!(allKeys > 0) || allKeys % (8 * keysPerUser) !== 0)
    throw new Error(`--keys must be a multiple of ${8 * keysPerUser}`)
  const evidence: LargeEvidence = {
    at: new Date().toISOString(),
    ...sourceUnderTest(),
    node: process.version,
    machine: { cores: availableParallelism(), memoryBytes: totalmem(), isShared },
    memoryBytes,
    shards,
    keyBytes: keyOf(0).length,
    valueBytes,
    sizes: [],
  }
  const save = (): void =>
    writeFileSync(join(project, 'docs', 'evidence', 'large.json'), `${JSON.stringify(evidence, undefined, 2)}\n`)
  execFileSync(process.execPath, [join(project, 'deploy', 'build.ts')], { stdio: 'inherit' })
  const directory = mkdtempSync(join(tmpdir(), 'sunwise-large-'))
  for (const keys of [allKeys / 8, allKeys / 4, allKeys / 2, allKeys]) {
    const firstKey = evidence.sizes.at(-1)?.keys ?? 0
    const plan = { directory, memoryBytes, firstKey, keys }
    const load = runPhase('load', plan)
    evidence.sizes.push({ firstKey, keys, loadAverage: loadavg()[0]!, load, read: runPhase('read', plan) })
    save()
  }
  evidence.halfDeleted = runPhase('delete', { directory, memoryBytes, firstKey: 0, keys: allKeys })
  save()
  rmSync(directory, { recursive: true })
}

const { values } = parseArgs({
  options: {
    keys: { type: 'string', default: '20000000' },
    memory: { type: 'string', default: '1024' },
    shared: { type: 'boolean', default: false },
    phase: { type: 'string' },
  },
})
if (values.phase === undefined) measure(Number(values.keys), Number(values.memory) * 2 ** 20, values.shared)
else {
  const phase = JSON.parse(values.phase) as Phase
  writeSync(1, JSON.stringify(await new LargeStore(phase)[phase.name]()))
  process.kill(process.pid, 'SIGKILL')
}
