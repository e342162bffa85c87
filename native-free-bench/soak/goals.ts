/** Compares the recording of a long run with the project's goals. */
import { residentBytesMax } from '../../src/threads/memory-plan.ts'
import { failureCount } from '../load/sustained-load.ts'
import { nodeSamplesOf, type Recording, type Sample, type StepName, stepsOfRuns, sumOf } from './recording.ts'

export type Goal = {
  readonly what: string
  /** NaN if the run ended before it could be measured. */
  readonly value: number
  readonly against: number
  readonly unit: string
  /** The goal is met if `value` is at most this many times `against`. */
  readonly ratioMax: number
}

const replicas = 3

export const isMet = ({ value, against, ratioMax }: Goal): boolean => value <= ratioMax * against

/** Returns the resident memory that the sizing page plans for a member with this setup. */
export const plannedBytesOf = ({ memoryBytes, shards }: Recording['setup']): number =>
  residentBytesMax(memoryBytes, { shards, isMember: true })

export function goalsOf(recording: Recording): Readonly<Record<string, Goal>> {
  return recording.setup.name === 'soak' ? soakGoalsOf(recording) : largeGoalsOf(recording)
}

const highest = (values: readonly number[]): number => (values.length === 0 ? Number.NaN : Math.max(...values))

export function samplesUnderLoad({ samples }: Recording): readonly Sample[] {
  return samples.filter(({ step }) => !['fill', 'settle', 'warm-up', 'peak'].includes(step))
}

function failuresGoal(recording: Recording): Goal {
  const samples = samplesUnderLoad(recording)
  const failed = failureCount(samples.flatMap(({ failures }) => failures))
  return {
    what: 'Failed requests under the steady load, against all these requests',
    value: samples.length === 0 ? Number.NaN : failed,
    against: failed + sumOf(samples, ({ successes }) => successes),
    unit: '',
    ratioMax: 0,
  }
}

export function largeGoalsOf(recording: Recording) {
  const planned = stepsOfRuns['large-cluster'].length
  return {
    failures: failuresGoal(recording),
    steps: {
      what: 'Steps that failed or did not end, against all steps',
      value: planned - recording.steps.filter(({ end }) => end?.hasFailed === false).length,
      against: planned,
      unit: '',
      ratioMax: 0,
    },
  } satisfies Record<string, Goal>
}

export function soakGoalsOf(recording: Recording) {
  const { setup, rate, samples, steps } = recording
  const stepOf = (name: StepName) => steps.find((step) => step.name === name)
  const [early, late] = [stepOf('early')?.samples ?? [], stepOf('late')?.samples ?? []]
  const join = stepOf('join')
  const residentMB = (some: readonly Sample[]): number =>
    highest(nodeSamplesOf(some).map((node) => node.residentBytes)) / 1e6
  const dataBytes = (sample: Sample): number =>
    sumOf(nodeSamplesOf([sample]), (node) => node.diskBytes - node.logAndReserveBytes)
  const beforeJoin = steps.filter(({ name }) => ['start', 'early', 'before join'].includes(name))
  return {
    failures: failuresGoal(recording),
    latency: {
      what: 'p99 in the step `late`, against `early`',
      value: late.at(-1)?.stepP99Ms ?? Number.NaN,
      against: early.at(-1)?.stepP99Ms ?? Number.NaN,
      unit: 'ms',
      ratioMax: 1.5,
    },
    memoryGrowth: {
      what: 'Highest resident memory of a node in the step `late`, against `early`',
      value: residentMB(late),
      against: residentMB(early),
      unit: 'MB',
      ratioMax: 1.1,
    },
    memory: {
      what: 'Highest resident memory of a node since its start, against its plan',
      value: highest(nodeSamplesOf(samples).map((node) => node.residentBytesPeak)) / 1e6,
      against: plannedBytesOf(setup) / 1e6,
      unit: 'MB',
      ratioMax: 1,
    },
    disk: {
      what: 'Highest disk use of all nodes under the steady load, besides log and reserve, against three copies of the live records',
      value: highest(samplesUnderLoad(recording).map(dataBytes)) / 1e6,
      against: (replicas * (rate?.liveBytes ?? Number.NaN)) / 1e6,
      unit: 'MB',
      ratioMax: 2,
    },
    join: {
      what: 'Duration of the join, against half of the run',
      value: join?.end?.hasFailed === false ? join.seconds : Number.NaN,
      against: sumOf(beforeJoin, ({ seconds }) => seconds),
      unit: 's',
      ratioMax: 1,
    },
  } satisfies Record<string, Goal>
}
