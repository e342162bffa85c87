/**
 * Sites. Each has its own replicas of every partition, so it can serve requests while it is
 * isolated. A list of replicas has those of each site in a row, and those of the **home** first:
 *
 *     east1 east3 east2 | west2 west1 west3 | north1
 *     `-- the home ---'
 *
 * A request counts its acks in **groups** of replicas, and must meet its level in each. Its scope
 * selects them.
 */
import { compareNames, defaultSiteName } from '../../model/names.ts'

/** Returns the site of a member. */
export type SiteOf = (nodeId: string) => string

export type Scope =
  /** The replicas in the coordinator's site. While that site has none, those of the home. */
  | { readonly kind: 'site'; readonly site: string }
  /** The replicas of each site as a group. */
  | { readonly kind: 'everySite' }
  /** The replicas that decide for strong buckets: those of the home, or all if the buckets span sites. */
  | { readonly kind: 'strong' }

export const everySite: Scope = { kind: 'everySite' }
export const strongScope: Scope = { kind: 'strong' }

type Located = { readonly nodeId: string; readonly site: string }

const lookups = new WeakMap<readonly Located[], SiteOf>()

/** Returns the function that looks up the sites of a topology's members. */
export function siteLookupOf({ members }: { readonly members: readonly Located[] }): SiteOf {
  let siteOf = lookups.get(members)
  if (siteOf === undefined) {
    const sites = new Map(members.map(({ nodeId, site }) => [nodeId, site]))
    siteOf = (nodeId) => sites.get(nodeId) ?? defaultSiteName
    lookups.set(members, siteOf)
  }
  return siteOf
}

/** Returns the sites that have members: the home, and then the others by name. */
export function siteNamesOf({
  members,
  home,
}: {
  readonly members: readonly Located[]
  readonly home: string
}): string[] {
  const sites = [...new Set(members.map(({ site }) => site))]
  return sites.sort((a, b) => Number(b === home) - Number(a === home) || compareNames(a, b) || (a < b ? -1 : 1))
}

/** Returns the nodes of a list that are in a site. If there are none, it returns those of the list's home. */
export function replicasFor(list: readonly string[], site: string, siteOf: SiteOf): readonly string[] {
  const own = list.filter((nodeId) => siteOf(nodeId) === site)
  if (own.length === list.length) return list
  return own.length > 0 ? own : replicasFor(list, siteOf(list[0]!), siteOf)
}

/** Returns the groups of a scope in one list of replicas. */
export function groupsIn(
  list: readonly string[],
  spans: boolean,
  scope: Scope,
  siteOf: SiteOf,
): readonly (readonly string[])[] {
  if (scope.kind === 'everySite') return [...Map.groupBy(list, siteOf).values()]
  if (scope.kind === 'site') return [replicasFor(list, scope.site, siteOf)]
  return [spans ? list : replicasFor(list, siteOf(list[0]!), siteOf)]
}

/** Returns how many replicas of a partition each site holds, if data is placed on these members. */
export function replicaCountsOf(members: readonly Located[], replicationFactor: number): number[] {
  return [...Map.groupBy(members, ({ site }) => site).values()].map(({ length }) => Math.min(length, replicationFactor))
}

/** Whether a majority of all replicas survives the loss of any site. */
export function canSpan(members: readonly Located[], replicationFactor: number): boolean {
  const counts = replicaCountsOf(members, replicationFactor)
  return 2 * Math.max(...counts) < counts.reduce((sum, count) => sum + count, 0)
}
