/** Derives a run with several sites, or with requests that degrade, from a seed like `sites-42`. */
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import type { ClusterSimOptions } from '../cluster-sim.ts'
import { type FaultKind, faultKinds } from '../faults/fault-kinds.ts'
import { stabilityPauseMsOf } from '../strong/strong-profile.ts'
import { taskKinds } from '../strong/strong-tasks.ts'
import { type Feature, featureKinds } from '../workload.ts'

export const sitesPrefix = 'sites-'

type Theme = (random: SeededRandom) => Partial<ClusterSimOptions> & Pick<ClusterSimOptions, 'faults'>

/** Only relays, hints and dirty flags bring a write to another site. */
const seldomMs = 1e9
/** Space for two or three hints. */
const fewHintBytes = 1300

function some<Item>(random: SeededRandom, items: readonly Item[], most: number): Item[] {
  return random.shuffle([...items]).slice(0, random.between(1, most))
}

function inSites(...sites: readonly number[]): Pick<ClusterSimOptions, 'nodes' | 'sites'> {
  return { nodes: sites.reduce((sum, size) => sum + size, 0), sites }
}

/** A node that is not a replica leaves its hints for other sites to one that is. */
const twoSites = (random: SeededRandom) => inSites(random.pick([3, 3, 4]), 3)

/** The link is cut again and again. No request may fail, and hints alone must bring the sites together. */
const cuts: Theme = (random) => ({
  ...twoSites(random),
  faults: ['siteCut'],
  exchangePauseMs: seldomMs,
  ...(random.chance(1, 2) ? { hintBytesMax: fewHintBytes } : {}),
})

const mixed: Theme = (random) => ({
  ...(random.chance(1, 8) ? inSites(3, 3, 3) : twoSites(random)),
  faults: [
    random.pick(['siteCut', 'siteLoss']),
    ...some<FaultKind>(random, [...faultKinds, 'late', 'lag', 'lastNode'], 3),
  ],
})

const lostDisks: Theme = (random) => ({
  ...twoSites(random),
  faults: ['siteCut', random.pick(['lostDisk', 'oldSnapshot']), random.pick(['lastNode', 'kill', 'lag'])],
})

const moves: Theme = (random) => ({
  ...inSites(4, random.between(3, 4)),
  faults: ['moves', 'moves', 'siteCut', random.pick(['kill', 'lag', 'lastNode', 'loss'])],
})

/** Tombstones are purged in one site while old writes are on their way from another. */
const purges: Theme = (random) => ({
  ...twoSites(random),
  faults: ['churn', 'late', 'leap', 'siteCut'],
  thinkMsMax: 3000,
  deletePercent: 50,
  exchangePauseMs: 100,
})

/** One node of three is left. No request at it may fail. */
const lastNode: Theme = () => ({ nodes: 3, faults: ['lastNode'], degrades: true, listers: 1 })

/** Requests degrade among other faults, in clusters that have fallback nodes. */
const degrading: Theme = (random) => ({
  ...random.pick([{ nodes: 3 }, { nodes: 5 }, { nodes: 5 }, { nodes: 5, replicationFactor: 5 }]),
  faults: [
    'lastNode',
    ...some<FaultKind>(
      random,
      ['outage', 'partition', 'kill', 'loss', 'lag', 'shard', random.pick(['lostDisk', 'moves'])],
      3,
    ),
  ],
  degrades: true,
})

/** The last site comes or goes. Every partition moves, which takes as long as twenty other seeds. */
const lastSite: Theme = (random) => ({
  ...inSites(3, 3),
  members: random.pick([3, 6]),
  changesMax: 1,
  thinkMsMax: 4000,
  faults: ['lastSite', random.pick(['siteCut', 'kill', 'lag'])],
})

/** Returns a theme with strong buckets. A third site has one node, or three. */
function strong(theme: Theme): Theme {
  return (random) => ({
    consistency: 'strong',
    degrades: false,
    conflict: 'siblings',
    listers: 0,
    clients: random.between(6, 12),
    commitMsMax: random.pick([1, 5, 30]),
    features: [
      ...some(random, taskKinds, 2),
      ...(['ttl', 'levels', 'impatience', 'retries'] as const).filter(() => random.chance(1, 2)),
    ],
    ...theme(random),
  })
}

const leaderFaults = (random: SeededRandom): FaultKind[] =>
  some(random, ['strand', 'depose', 'tear', 'mute', 'kill', 'partition', 'lag', 'siteCut', 'siteLoss'], 2)

/** The home stays. No request there may fail. */
const strongCuts = strong((random) => ({ ...twoSites(random), faults: ['siteCut'] }))

/** The partitions of the clients change their home, and begin or cease to span sites. */
const homes = strong((random) => ({
  ...random.pick([inSites(3, 3), inSites(3, 3, 1), inSites(3, 3, 1), inSites(1, 1, 1), inSites(1, 3)]),
  faults: ['moves', 'moves', ...leaderFaults(random)],
}))

const spanning = strong((random) => ({
  ...random.pick([inSites(3, 3, 1), inSites(1, 1, 1), inSites(2, 2, 1)]),
  spans: true,
  faults: ['siteCut', 'siteLoss', random.pick(['lostDisk', 'bounce', 'delay']), ...leaderFaults(random)],
}))

/** The whole cluster changes its home, or gains or loses a site. */
const wholeHome = strong((random) => ({
  ...inSites(3, 3, 1),
  changesMax: 1,
  thinkMsMax: 4000,
  faults: [random.pick(['home', 'home', 'lastSite']), random.pick(['siteCut', 'kill', 'depose'])],
}))

/** The themes of the seeds, in turn. */
const themes = [cuts, homes, mixed, lastNode, spanning, lostDisks, degrading, moves, strongCuts, purges, homes, mixed]
/** The themes that move every partition, by the remainder of the seed. */
const slowThemes: Readonly<Record<number, Theme>> = { 98: lastSite, 99: wholeHome }
const slowOneIn = 100

export function sitesProfileOf(seed: string, operations: number): ClusterSimOptions {
  const random = new SeededRandom(`profile ${seed}`)
  const number = Number(seed.slice(sitesPrefix.length))
  const features: Feature[] = [...featureKinds.filter((kind) => kind !== 'zones'), 'ownResponses']
  const { faults, ...themed } = (slowThemes[number % slowOneIn] ?? themes[number % themes.length] ?? mixed)(random)
  const offsetMsMax = random.pick([0, 0, 5, 240])
  return {
    seed,
    operations,
    nodes: 3,
    degrades: random.chance(2, 3),
    conflict: random.chance(1, 4) ? 'lww' : 'siblings',
    features: features.filter(() => random.chance(1, 2)),
    thinkMsMax: random.pick([800, 2000]),
    linkMs: random.pick([5, 40, 40, 100]),
    valueBytes: 10,
    listers: random.chance(1, 6) ? 1 : 0,
    exchangePauseMs: random.pick([1000, seldomMs]),
    ...(themed.consistency === 'strong'
      ? { stabilityPauseMs: stabilityPauseMsOf(number) }
      : { keys: Array.from({ length: 8 }, (_, at) => `{tag${at % 2}}key${at}`) }),
    ...themed,
    faults: offsetMsMax > 0 ? [...faults, 'offset'] : faults,
    offsetMsMax,
  }
}
