/**
 * Describes the sites that have fewer nodes than replicas: how many copies a key has there, and what
 * a failure would stop. The status and the plans of changes share these notes. All functions are pure.
 */
import type { Impact, StatusNote } from '../../../cluster/status.ts'
import { settledOf } from '../../../cluster/topology/change-plan.ts'
import { hasMajority, readSet } from '../../../cluster/topology/replica-sets.ts'
import { siteNamesOf } from '../../../cluster/topology/sites.ts'
import { nodeLabel, placedMembers, type Topology } from '../../../cluster/topology/topology.ts'
import { compareNames } from '../../../model/names.ts'
import { type BucketLevels, impactsOf, operationsText, unimpaired } from './impact.ts'
import { listOf, namedList } from './problems.ts'

type IsUp = (nodeId: string) => boolean

/** Returns how many copies a key will have in a site, once the members have joined or left. */
export function plannedCopiesIn(topology: Topology, site: string): number {
  return Math.min(topology.replicationFactor, placedMembers(topology).filter((node) => node.site === site).length)
}

/** Returns a note for each site in which keys have fewer copies than replicas, for lack of nodes. */
export function fewCopiesNotes(topology: Topology, buckets: readonly BucketLevels[], isUp: IsUp): StatusNote[] {
  if (isSingleServer(topology)) return []
  const { members, replicationFactor: wanted } = topology
  const sites = siteNamesOf(topology)
  return sites.flatMap((site): StatusNote[] => {
    if (members.filter((node) => node.site === site && node.state === 'normal').length >= wanted) return []
    const planned = plannedCopiesIn(topology, site)
    // A site that is being added has no copies yet, and counts with those that it will have.
    const present = presentCopiesIn(topology, site, isUp) || planned
    const copies = Math.min(present, planned)
    if (copies === 0 || copies >= wanted) return []
    const isGrowing = present < planned
    const count = `only ${copies} ${copies === 1 ? 'copy' : 'copies'} instead of ${wanted}`
    const where = sites.length > 1 ? ` in the site "${site}"` : ''
    const message = isGrowing
      ? `keys have ${count}${where} until the data has moved`
      : `each key ${present > planned ? 'will have' : 'has'} ${count}${where}`
    const missing = wanted - planned
    const cure = `Add ${missing === 1 ? 'a node' : `${missing} nodes`}${where && ' there'} to get ${wanted} copies`
    const failures = failureSentences(isGrowing ? topology : settledOf(topology), site, buckets, isUp)
    const advice = [...failures, missing > 0 ? cure : `After the move, each key has ${wanted} copies`].join('. ')
    return [{ kind: 'fewCopies', site, copies, message, advice }]
  })
}

/** Returns the notes that will hold when a change has ended. */
export function fewCopiesNotesAfter(changed: Topology, isUp: IsUp): StatusNote[] {
  const isShort = (site: string): boolean => plannedCopiesIn(changed, site) < changed.replicationFactor
  return siteNamesOf(changed).some(isShort) ? fewCopiesNotes(settledOf(changed), changed.buckets, isUp) : []
}

/** A node whose partitions have never changed their replicas has lost no copy. */
function isSingleServer({ members, partitions }: Topology): boolean {
  return members.length === 1 && partitions.every(({ since }) => since === 1)
}

/** Returns the fewest copies that any key has in a site. Those of a dead member that is leaving are gone. */
function presentCopiesIn({ members, partitions }: Topology, site: string, isUp: IsUp): number {
  const holders = members.filter((node) => node.site === site && (node.state !== 'leaving' || isUp(node.nodeId)))
  const counts = partitions.map((partition) => holders.filter(({ nodeId }) => readSet(partition).includes(nodeId)))
  return Math.min(...counts.map(({ length }) => length))
}

/** What the failure of one node would stop and degrade, as noun phrases. */
type Failure = { readonly name: string; readonly stops: readonly string[]; readonly degrades: readonly string[] }

/** Says what the failure of any node of a site would cause, and then what only that of some nodes would. */
function failureSentences(topology: Topology, site: string, buckets: readonly BucketLevels[], isUp: IsUp): string[] {
  const { members } = topology
  const inSite = members.filter((node) => node.site === site)
  const failures = inSite
    .filter(({ nodeId }) => isUp(nodeId))
    .map((node): Failure => {
      const isLeft: IsUp = (nodeId) => nodeId !== node.nodeId && isUp(nodeId)
      return { name: nodeLabel(members, node), ...effectsOf(topology, site, buckets, isLeft) }
    })
    .sort((a, b) => compareNames(a.name, b.name))
  if (failures.length === 0) return []
  const common = (part: 'stops' | 'degrades'): string[] =>
    failures[0]![part].filter((text) => failures.every((failure) => failure[part].includes(text)))
  const [stops, degrades] = [common('stops'), common('degrades')]
  const more = failures.length < inSite.length ? ' more' : ''
  const subject = `One${more} failure${siteNamesOf(topology).length > 1 ? ' there' : ''}`
  const degraded = degrades.length > 0 ? `, and degrade ${listOf(degrades)}` : ''
  const further = Map.groupBy(failures, (failure) => listOf(failure.stops.filter((text) => !stops.includes(text))))
  further.delete('')
  const ofAny = `${subject} would stop ${listOf(stops) || 'no bucket'}${degraded}`
  // "No bucket" would be false if the failure of some nodes stops one.
  const ofAnyAtLeast = degrades.length > 0 ? [`${subject} would degrade ${listOf(degrades)}`] : []
  return [
    ...(stops.length === 0 && further.size > 0 ? ofAnyAtLeast : [ofAny]),
    ...[...further].map(([what, some]) => {
      const names = some.map(({ name }) => name).join(' or ')
      return `The failure of ${names} would ${stops.length > 0 ? 'also ' : ''}stop ${what}`
    }),
  ]
}

/** Returns what does not work if only some nodes are left. */
function effectsOf(
  { members, partitions, voters }: Topology,
  site: string,
  buckets: readonly BucketLevels[],
  isLeft: IsUp,
): Omit<Failure, 'name'> {
  const left = members.filter(({ nodeId }) => isLeft(nodeId))
  if (left.length === 0) return { stops: ['all requests'], degrades: [] }
  const nodes = members.map(({ nodeId, site }) => ({ nodeId, site, report: isLeft(nodeId) ? unimpaired : undefined }))
  // With so few nodes most partitions have the same replicas, and one of each kind is enough.
  const kinds = new Map(partitions.map((each) => [`${each.stage} ${each.old} ${each.new} ${each.oldSpans}`, each]))
  const impacts = impactsOf({ partitions: [...kinds.values()], nodes, buckets })
  const sitesLeft = new Set(left.map((node) => node.site))
  const having = (effect: Impact['effect']): string[] =>
    impacts.flatMap((impact) => (impact.effect === effect ? phrasesOf(impact, buckets, sitesLeft.size) : []))
  const stops = [
    ...(sitesLeft.has(site) ? [] : ['that site']),
    ...having('fail'),
    ...(hasMajority(voters, isLeft) ? [] : ['all changes of members']),
  ]
  return { stops, degrades: having('degrade') }
}

function phrasesOf(impact: Impact, buckets: readonly BucketLevels[], siteCount: number): string[] {
  const strong = buckets.flatMap(({ name, consistency }) => (consistency === 'strong' ? name : []))
  const hasAllStrong = strong.length > 0 && strong.every((name) => impact.buckets.includes(name))
  const others = impact.buckets.filter((name) => !hasAllStrong || !strong.includes(name))
  const operations = impact.operations.length === 3 ? '' : `${operationsText(impact.operations)} in `
  const clients = impact.sites.length === siteCount ? '' : ` for clients of ${namedList('site', impact.sites)}`
  const targets = [hasAllStrong ? 'the strong buckets' : [], others.length > 0 ? namedList('bucket', others) : []]
  return targets.flat().map((target) => operations + target + clients)
}
