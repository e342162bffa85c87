/**
 * Runs the simulated cluster once:
 *
 *   npm run sim -- --seed 42 [--nodes 5] [--ops 2000] [--faults loss,kill] [--features ttl,lww]
 *                  [--shrink SECONDS]
 *   npm run sim -- --scenario NAME
 *
 * The same arguments give the same run. The seed decides all that is not given: nodes, faults,
 * durability, and features (what clients do, see cluster/workload.ts). The last line of output is
 * a JSON object:
 * `{seed, nodes, ops, acked, faults, evictions, settledReads, coldReads, hash, violations,
 * simulatedSeconds, wallSeconds}`.
 * If a guarantee was broken, the lines before it name the violation, and the shortest command found
 * within `--shrink` seconds that repeats it.
 *
 * A scenario is a transcript in test/scenarios/. It is run again and printed. The last line is then
 * `{scenario, isAsWritten}`.
 *
 * Exit code: 0 without violations, or if the scenario matches its file. 2 for bad arguments.
 * 1 otherwise.
 */

import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { parseArgs } from 'node:util'
import { ClusterLimits } from '../../src/config.ts'
import { runScenario } from '../scenarios/scenario.ts'
import { ClusterSim, type ClusterSimResult } from './cluster/cluster-sim.ts'
import { absenceKinds } from './cluster/faults/absences.ts'
import { ambushKinds } from './cluster/faults/ambushes.ts'
import {
  blackoutKinds,
  changeKinds,
  churnKinds,
  copyKinds,
  type FaultKind,
  factorKinds,
  faultKinds,
  imageKinds,
  lastNodeKinds,
  losingKinds,
  mergeKinds,
  moveKinds,
  oneNodeKinds,
  outageKinds,
  rareKinds,
  smallDiskKinds,
  timeKinds,
} from './cluster/faults/fault-kinds.ts'
import { idlePartitionKinds } from './cluster/faults/idle-partition.ts'
import { slowDiskKinds } from './cluster/faults/slow-disks.ts'
import { slowNodeKinds } from './cluster/faults/slow-nodes.ts'
import { upgradeKinds } from './cluster/faults/upgrades.ts'
import { wrongClockKinds } from './cluster/faults/wrong-clocks.ts'
import { healingPrefix, runUnattended } from './cluster/healing/unattended-run.ts'
import { lifecyclePrefix, runLifecycle } from './cluster/lifecycle/lifecycle-run.ts'
import { profileOf } from './cluster/profile.ts'
import { largeMembersMin, largePrefix, runLarge } from './cluster/scale/large-run.ts'
import { siteKinds } from './cluster/sim-sites.ts'
import { featureKinds, otherFeatureKinds } from './cluster/workload.ts'
import { kindOf, shrink, type Trial } from './shrink.ts'

const knownFaults: readonly FaultKind[] = [
  ...faultKinds,
  ...losingKinds,
  ...imageKinds,
  ...copyKinds,
  ...changeKinds,
  ...factorKinds,
  ...moveKinds,
  ...outageKinds,
  ...timeKinds,
  ...mergeKinds,
  ...churnKinds,
  ...slowDiskKinds,
  ...slowNodeKinds,
  ...oneNodeKinds,
  ...lastNodeKinds,
  ...siteKinds,
  ...ambushKinds,
  ...upgradeKinds,
  ...wrongClockKinds,
  ...absenceKinds,
  ...blackoutKinds,
  ...rareKinds,
  ...smallDiskKinds,
  ...idlePartitionKinds,
]
const scenarios = join(import.meta.dirname, '..', 'scenarios')
const shrinkSecondsDefault = 30
const nodesMax = ClusterLimits.clusterMembersMax

function fail(message: string): never {
  process.stderr.write(`${message}\n`)
  process.exit(2)
}

function countOf(name: string, text: string | undefined, least: number, most: number): number | undefined {
  if (text === undefined) return undefined
  const count = Number(text)
  if (!Number.isInteger(count) || count < least || count > most)
    fail(`--${name} is an integer from ${least} to ${most}`)
  return count
}

/** Parses a comma-separated list. Every name must be one of `known`. */
function namesOf<Name extends string>(
  what: string,
  text: string | undefined,
  known: readonly Name[],
): readonly Name[] | undefined {
  if (text === undefined) return undefined
  return text
    .split(',')
    .filter((name) => name !== '' && name !== 'none')
    .map((name) => known.find((kind) => kind === name) ?? fail(`No ${what} "${name}"; there are ${known.join(', ')}`))
}

const options = {
  seed: { type: 'string' },
  nodes: { type: 'string' },
  ops: { type: 'string' },
  faults: { type: 'string' },
  features: { type: 'string' },
  shrink: { type: 'string' },
  scenario: { type: 'string' },
} as const
type Arguments = Partial<Record<keyof typeof options, string>>

function argumentsOf(): Arguments {
  try {
    return parseArgs({ options }).values
  } catch (error) {
    return fail((error as Error).message)
  }
}

function showScenario(name: string): number {
  const path = join(scenarios, `${basename(name, '.txt')}.txt`)
  const names = readdirSync(scenarios).filter((file) => file.endsWith('.txt'))
  if (!existsSync(path))
    fail(`No scenario "${name}"; there are ${names.map((file) => basename(file, '.txt')).join(', ')}`)
  const text = readFileSync(path, 'utf8')
  const now = runScenario(text)
  const isAsWritten = now === text
  process.stdout.write(`${now}${JSON.stringify({ scenario: basename(path, '.txt'), isAsWritten })}\n`)
  return isAsWritten ? 0 : 1
}

/** These runs are not shrunk: they are too short to need it, or too slow. */
function showStory(result: ClusterSimResult): number {
  const { seed } = result
  for (const violation of result.violations) process.stdout.write(`seed ${seed}: ${violation}\n`)
  process.stdout.write(`${JSON.stringify(result)}\n`)
  return result.violations.length === 0 ? 0 : 1
}

function runOf(seed: string, trial: Trial): ClusterSimResult {
  const sim = new ClusterSim({ ...profileOf(seed, trial.operations), ...trial })
  const result = sim.run()
  sim.dispose()
  return result
}

/** Prints the commit and the shortest command that repeats the violation. */
function explain(seed: string, trial: Trial, violation: string, seconds: number): void {
  const endMs = performance.now() + 1000 * seconds
  const fails = (smaller: Trial): boolean => {
    const [first] = runOf(seed, smaller).violations
    return first !== undefined && kindOf(first) === kindOf(violation)
  }
  const { operations, nodes, faults, features } = shrink(trial, fails, () => performance.now() > endMs)
  const lists = `--faults ${faults.join(',') || 'none'} --features ${features.join(',') || 'none'}`
  process.stdout.write(`commit ${commitOf()}\n`)
  process.stdout.write(`npm run sim -- --seed ${seed} --nodes ${nodes} --ops ${operations} ${lists}\n`)
}

function commitOf(): string {
  try {
    return execFileSync('git', ['rev-parse', 'HEAD'], {
      cwd: import.meta.dirname,
      encoding: 'utf8',
      stdio: 'pipe',
    }).trim()
  } catch {
    return 'unknown'
  }
}

function main(args: Arguments): number {
  if (args.scenario !== undefined) return showScenario(args.scenario)
  const seed = args.seed ?? '1'
  if (seed.startsWith(lifecyclePrefix)) return showStory(runLifecycle(seed))
  if (seed.startsWith(healingPrefix)) return showStory(runUnattended(seed))
  if (seed.startsWith(largePrefix))
    return showStory(runLarge(seed, countOf('nodes', args.nodes, largeMembersMin, nodesMax)))
  const profile = profileOf(seed, countOf('ops', args.ops, 1, 1_000_000) ?? 2000)
  const trial = {
    operations: profile.operations,
    nodes: countOf('nodes', args.nodes, 1, nodesMax) ?? profile.nodes,
    faults: namesOf('fault', args.faults, knownFaults) ?? profile.faults,
    features: namesOf('feature', args.features, [...featureKinds, ...otherFeatureKinds]) ?? profile.features ?? [],
  }
  const seconds = countOf('shrink', args.shrink, 0, 86_400) ?? shrinkSecondsDefault
  const result = runOf(seed, trial)
  const [violation] = result.violations
  if (violation !== undefined) {
    process.stdout.write(`seed ${seed}: ${violation}\n`)
    explain(seed, trial, violation, seconds)
  }
  process.stdout.write(`${JSON.stringify(result)}\n`)
  return violation === undefined ? 0 : 1
}

process.exitCode = main(argumentsOf())
