/**
 * Measures how the costs of one node grow with its data. It needs Linux, and 30 GB of disk.
 *
 * It loads values of 1 KB up to an eighth, a quarter, half and all of the keys. At each size it
 * kills the process, starts it again, waits for compactions, and measures and checks gets and
 * lists. At the end it deletes every second key.
 */
import { once } from 'node:events'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { availableParallelism, loadavg, totalmem } from 'node:os'
import { join } from 'node:path'
import { type SourceUnderTest, sourceUnderTest } from '../../test/runner/source-under-test.ts'
import { busyCores } from '../harness/machine.ts'
import { busyCoresMax } from '../harness/run-case.ts'
import { Processes } from '../systems/processes.ts'
import { type Figures, keyOf, keysPerUser, type Phase, shards, valueBytes } from './large-node-phases.ts'
import { type ReferenceTime, ReferenceWork } from './reference-work.ts'

/** The figures of a phase, and the mean time of the reference work meanwhile. */
type Timed<Name extends Phase['name']> = Figures[Name] & { readonly reference?: ReferenceTime | undefined }

export type LargeSize = {
  readonly load: Timed<'load'>
  readonly read: Timed<'read'>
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
  halfDeleted?: Timed<'delete'>
}

const memoryBytes = 2 ** 30

function runPhase<Name extends Phase['name']>(name: Name, plan: Omit<Phase, 'name'>): Promise<Timed<Name>> {
  console.error(`  ${name}: ${plan.keys} keys`)
  const path = `${plan.directory}-${name}-${plan.keys}.json`
  return Processes.start(async (processes) => {
    // It runs in this process, because a phase counts all CPU time and reads of its own.
    await using reference = await ReferenceWork.start()
    const words = [JSON.stringify({ name, ...plan }), path]
    const child = processes.spawnNode(join(import.meta.dirname, 'large-node-phases.ts'), words)
    child.stderr!.pipe(process.stderr)
    await once(child, 'exit')
    await processes.close()
    if (!existsSync(path)) throw new Error(`The phase "${name}" failed. Its data is in ${plan.directory}`)
    return { ...JSON.parse(readFileSync(path, 'utf8')), reference: reference.take() }
  })
}

/** Writes large.json to `output` after each size. If a check fails, the store stays there too. */
export async function runLargeNode(output: string, allKeys: number, isSmoke: boolean): Promise<LargeEvidence> {
  if (allKeys % (8 * keysPerUser) !== 0) throw new Error(`--keys must be a multiple of ${8 * keysPerUser}`)
  const evidence: LargeEvidence = {
    at: new Date().toISOString(),
    ...sourceUnderTest(),
    node: process.version,
    machine: {
      cores: availableParallelism(),
      memoryBytes: totalmem(),
      isShared: (await busyCores(1000)) > busyCoresMax,
    },
    memoryBytes,
    shards,
    keyBytes: keyOf(0).length,
    valueBytes,
    sizes: [],
  }
  const save = (): void => writeFileSync(join(output, 'large.json'), `${JSON.stringify(evidence, undefined, 2)}\n`)
  const directory = join(output, 'store')
  for (const keys of [allKeys / 8, allKeys / 4, allKeys / 2, allKeys]) {
    const firstKey = evidence.sizes.at(-1)?.keys ?? 0
    const plan = { directory, memoryBytes, isSmoke, firstKey, keys }
    const load = await runPhase('load', plan)
    evidence.sizes.push({ firstKey, keys, loadAverage: loadavg()[0]!, load, read: await runPhase('read', plan) })
    save()
  }
  evidence.halfDeleted = await runPhase('delete', { directory, memoryBytes, isSmoke, firstKey: 0, keys: allKeys })
  save()
  rmSync(directory, { recursive: true })
  return evidence
}
