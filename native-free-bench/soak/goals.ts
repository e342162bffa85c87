/** Compares the recording of a soak with the project's goals. */

import { numberText } from '../format/text.ts'
import { failureCount } from '../load/sustained-load.ts'
import type { NodeUsage } from '../systems/node-usage.ts'
import { periods, type Recording, type Sample } from './recording.ts'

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

const highest = (values: readonly number[]): number => (values.length === 0 ? Number.NaN : Math.max(...values))
const usagesOf = (samples: readonly Sample[]): NodeUsage[] =>
  samples.flatMap(({ nodes }) => nodes.filter((node) => node !== null))

export function goalsOf({ setup, samples, joinStartSecond, joinEndSecond }: Recording) {
  const early = samples.filter(({ period }) => period === 1)
  const late = samples.filter(({ period }) => period === periods - 1)
  const minutes = (period: number): string =>
    `minutes ${[period, period + 1].map((edge) => numberText((edge * setup.seconds) / periods / 60)).join(' to ')}`
  const compared = `in ${minutes(periods - 1)}, against ${minutes(1)}`
  const residentMB = (some: readonly Sample[]): number =>
    highest(usagesOf(some).map((node) => node.residentBytes)) / 1e6
  const dataBytes = (sample: Sample): number =>
    usagesOf([sample]).reduce((sum, node) => sum + node.diskBytes - node.logAndReserveBytes, 0)
  const failed = failureCount(samples.flatMap(({ failures }) => failures))
  return {
    failures: {
      what: 'Failed requests, against all requests',
      value: failed,
      against: samples.reduce((sum, { successes }) => sum + successes, failed),
      unit: '',
      ratioMax: 0,
    },
    latency: {
      what: `p99 ${compared}`,
      value: late.at(-1)?.periodP99Ms ?? Number.NaN,
      against: early.at(-1)?.periodP99Ms ?? Number.NaN,
      unit: 'ms',
      ratioMax: 1.5,
    },
    memoryGrowth: {
      what: `Highest resident memory of a node ${compared}`,
      value: residentMB(late),
      against: residentMB(early),
      unit: 'MB',
      ratioMax: 1.1,
    },
    memory: {
      what: 'Highest resident memory of a node since its start, against the formula',
      value: highest(usagesOf(samples).map((node) => node.residentBytesPeak)) / 1e6,
      against: setup.residentBytesMax / 1e6,
      unit: 'MB',
      ratioMax: 1,
    },
    disk: {
      what: 'Highest disk use of all nodes besides log and reserve, against three copies of the live records',
      value: highest(samples.map(dataBytes)) / 1e6,
      against: (replicas * setup.liveBytes) / 1e6,
      unit: 'MB',
      ratioMax: 2,
    },
    join: {
      what: 'Duration of the join, against the second half of the run',
      value: (joinEndSecond ?? Number.NaN) - (joinStartSecond ?? Number.NaN),
      against: setup.seconds / 2,
      unit: 's',
      ratioMax: 1,
    },
  } satisfies Record<string, Goal>
}
