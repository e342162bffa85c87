/** Derives a run with strong buckets from a seed like `strong-42`. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { ClusterSimOptions } from '../cluster-sim.ts'
import { type FaultKind, faultKinds } from '../faults/fault-kinds.ts'
import { wrongClockKinds } from '../faults/wrong-clocks.ts'
import type { Feature } from '../workload.ts'
import { taskKinds } from './strong-tasks.ts'

export const strongPrefix = 'strong-'

type Theme = (random: SeededRandom) => Partial<ClusterSimOptions> & Pick<ClusterSimOptions, 'faults'>

/** Only reads, steps and hints repair replicas. So a record that a minority has stays there. */
const seldomMs = 1e9

function some(random: SeededRandom, kinds: readonly FaultKind[], most: number): FaultKind[] {
  return random.shuffle([...kinds]).slice(0, random.between(1, most))
}

const mixed: Theme = (random) => {
  const replicationFactor = random.pick([1, 2, 3, 3, 3, 5])
  const faults = some(random, [...faultKinds, 'late', 'lag', 'leap', 'strand', 'bounce'], 5)
  const hasOtherBucket = random.chance(1, 2)
  return {
    nodes: random.between(Math.max(replicationFactor, 3), 5),
    replicationFactor,
    hasOtherBucket,
    faults,
    tags: 2,
  }
}

/** Leaders change all the time, in the middle of their steps. */
function elections(random: SeededRandom, faults: readonly FaultKind[]): ReturnType<Theme> {
  const size = random.pick([{ nodes: 3 }, { nodes: 3 }, { nodes: 4 }, { nodes: 5, replicationFactor: 5 }])
  return { ...size, faults: [...faults, random.pick(['bounce', 'bounce', 'mute', 'lag', 'shard', 'delay'])] }
}

const deposals: Theme = (random) => elections(random, ['depose', 'depose', 'strand'])
const relapses: Theme = (random) => elections(random, ['relapse', 'relapse', 'strand'])
const tornSteps: Theme = (random) => ({
  ...elections(random, ['tear', 'tear']),
  features: ['transfers', ...random.shuffle<Feature>(['registers', 'retries', 'impatience']).slice(0, random.below(3))],
})

const moves: Theme = (random) => ({
  nodes: random.between(5, 6),
  ...random.pick([{}, {}, { replicationFactor: 1 }, { hasOtherBucket: true }]),
  faults: ['moves', 'moves', ...some(random, ['strand', 'depose', 'mute', 'bounce', 'lag', 'partition', 'kill'], 2)],
})

/** Every partition moves, which takes as long as ten other seeds. */
const members: Theme = (random) => ({
  nodes: 5,
  members: random.between(3, 4),
  changesMax: 2,
  thinkMsMax: 2000,
  faults: ['members', ...some(random, ['strand', 'tear', 'depose', 'kill', 'partition'], 2)],
})

/** The replication factor changes, so every partition moves. */
const replicas: Theme = (random) => ({
  ...members(random),
  members: 5,
  faults: ['replicas', ...some(random, ['strand', 'tear', 'depose', 'kill', 'partition'], 2)],
})

/** One node loses its disk, or gets an old one, within the limits of docs/reference/guarantees.md. */
const disks: Theme = (random) => ({
  ...random.pick([
    { nodes: 3 },
    { nodes: 3 },
    { nodes: 3, hasOtherBucket: true },
    { nodes: 5, replicationFactor: 5, hasOtherBucket: true },
  ]),
  faults: [
    random.pick(['lostDisk', 'oldSnapshot', 'oldSnapshot', 'rollback', 'rollback', 'lostPages']),
    ...some(random, ['strand', 'depose', 'mute', 'mute', 'lag'], 3),
  ],
})

const amnesia: Theme = (random) => ({
  faults: ['forget', 'forget', 'forget', random.pick(['lostDisk', 'oldSnapshot'])],
})

const oneFault: Theme = (random) => ({
  nodes: random.between(3, 5),
  faults: ['oneNode'],
  thinkMsMax: 1500,
  faultRate: 2,
  // A shorter cut would lose no message of a real connection.
  absenceMsMax: 4000,
  tags: 2,
})

/** Keys stay deleted while minutes pass, so their tombstones are purged, and old messages arrive. */
const purges: Theme = (random) => ({
  nodes: random.between(3, 4),
  faults: ['churn', 'late', 'leap', 'leap', random.pick(['oneNode', 'strand'])],
  features: ['registers', 'ttl', 'retries'],
  clients: 4,
  tags: 4,
  thinkMsMax: 2000,
  deletePercent: 60,
  exchangePauseMs: 100,
})

const wrongClocks: Theme = (random) => ({
  nodes: random.between(3, 5),
  faults: [random.pick(wrongClockKinds), 'oneNode'],
  features: ['locks', 'registers', 'ttl'],
  usesStoreTime: true,
  thinkMsMax: 1500,
})

/** The themes of the seeds, in turn. */
const themes: readonly Theme[] = [deposals, mixed, moves, disks, tornSteps, oneFault, relapses, amnesia, moves, purges]
/** The themes that move every partition, by the remainder of the seed. */
const slowThemes: Readonly<Record<number, Theme>> = { 48: members, 49: replicas }
const slowOneIn = 50
const clocksOneIn = 30
/** In the last of this many rounds through the themes, some clients send Redis commands. */
const redisOneIn = 3
/**
 * In every other round, leadership returns so soon that it meets the next faults. Not where
 * failovers are timed: such quick changes lengthen them on purpose (src/buckets/strong/backoff.ts).
 */
const shortWaitMs = 300

/** Rounds prove records chosen. Mostly they are so frequent that the next fault meets a fresh proof. */
export const stabilityPauseMsOf = (seedNumber: number): number => (seedNumber % 7 === 0 ? 2000 : 100)

/** Returns one of the seeds whose clocks jump. */
export function clockSeedOf(index: number): string {
  return strongPrefix + (index * clocksOneIn + 21)
}

export function strongProfileOf(seed: string, operations: number): ClusterSimOptions {
  const random = new SeededRandom(`profile ${seed}`)
  const number = Number(seed.slice(strongPrefix.length))
  const theme = slowThemes[number % slowOneIn] ?? themes[number % themes.length] ?? mixed
  const { faults, ...themed } = (seed === clockSeedOf(Math.floor(number / clocksOneIn)) ? wrongClocks : theme)(random)
  const offsetMsMax = themed.usesStoreTime === true ? 0 : random.pick([0, 5, 240])
  const profile = {
    seed,
    operations,
    consistency: 'strong',
    nodes: 3,
    clients: random.between(6, 12),
    thinkMsMax: random.pick([300, 600]),
    exchangePauseMs: random.pick([1000, seldomMs]),
    stabilityPauseMs: stabilityPauseMsOf(number),
    commitMsMax: random.pick([1, 5, 30]),
    features: [
      ...random.shuffle([...taskKinds]).slice(0, random.between(1, 2)),
      ...(['ttl', 'levels', 'impatience', 'retries', 'retries'] as const).filter(() => random.chance(1, 2)),
    ],
    ...themed,
    faults: offsetMsMax > 0 ? [...faults, 'offset'] : faults,
    offsetMsMax,
    leadershipWaitMs:
      Math.floor(number / themes.length) % 2 === 1 && !faults.includes('oneNode') ? shortWaitMs : undefined,
  } satisfies ClusterSimOptions
  const hasRedis = Math.floor(number / themes.length) % redisOneIn === redisOneIn - 1 && themed.usesStoreTime !== true
  return hasRedis ? { ...profile, features: [...profile.features, 'redis'] } : profile
}
