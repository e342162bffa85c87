/** Carries the settings of a whole store from a backup to the store that restores it. */
import { formatDurationOrOff } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { firstVersionWith } from '../../cluster/cluster-version.ts'
import type { ReceivedCluster } from '../../cluster/documents.ts'
import { ClusterLimits } from '../../config.ts'
import type { StoreFacts } from '../data/store-reader.ts'
import { rowsOf } from '../document.ts'
import type { ClusterSettings, StoreSettings } from './backup-format.ts'

export type SettingsTarget = {
  readonly client: HttpClient
  readonly facts: StoreFacts
  /** Repeats a request while it fails for a passing reason. */
  readonly retry: <Result>(request: () => Promise<Result>) => Promise<Result>
  readonly note: (line: string) => void
}

function clusterSettingsIn(cluster: ReceivedCluster): ClusterSettings {
  const sites = [...new Set(rowsOf(cluster, 'members').map(({ site }) => site))].sort()
  const { healAfterMs, home, spans } = cluster
  return { healAfterMs, sites, home, spans }
}

/** Returns undefined for a store of cluster version 1, whose backups the last release must read. */
export function storeSettingsOf({ cluster }: StoreFacts, etagBase: number): StoreSettings | undefined {
  if (cluster !== undefined && cluster.clusterVersion >= firstVersionWith.restoredSettings)
    return { etagBase, cluster: clusterSettingsIn(cluster) }
  return etagBase === 0 ? undefined : { etagBase, cluster: null }
}

/** Makes the store's next fencing tokens exceed those of the backup's store. Call this before the first key. */
export async function raiseFencingTokens({ client, retry, note }: SettingsTarget, backedUp: number): Promise<void> {
  try {
    await retry(() => client.admin('POST', 'backup/etags', { etagBase: backedUp }))
    if (backedUp < 1000 * Date.now()) return
    const why = `the store of this backup was restored at ${new Date(backedUp / 1000).toISOString()}, so a clock is or was wrong`
    note(`warning: ${why}. Fencing tokens exceed those of that store, but maybe not those of other restores of it`)
  } catch (error) {
    if (!(error instanceof SunwiseError)) throw error
    const risk = 'warning: fencing tokens may be lower than before, so a protected resource may refuse new holders'
    if (error.code === 'CONFLICT') return note(`${risk}. ${error.message}, and repeat the restore`)
    if (error.code !== 'ROUTE_NOT_FOUND') throw error
    return note(`${risk}. Upgrade the store to this release, and repeat the restore`)
  }
}

/** Restores `heal-after` unless an operator has set it, and names each setting that stays different. */
export async function restoreClusterSettings(target: SettingsTarget, before: ClusterSettings): Promise<void> {
  const { client, facts, retry, note } = target
  const { healAfterMs } = before
  const was = formatDurationOrOff(healAfterMs)
  if (facts.cluster === undefined) {
    if (healAfterMs !== ClusterLimits.healAfterMsDefault)
      note(`heal-after was ${was}, but a single server has no such setting; set it again if you form a cluster`)
    if (before.sites.length > 1) note(`warning: this is a single server, and the cluster had ${sitesText(before)}`)
    return
  }
  const own = clusterSettingsIn(facts.cluster)
  if (sitesText(own) !== sitesText(before))
    note(`warning: this cluster has ${sitesText(own)}, and that of the backup had ${sitesText(before)}`)
  if (own.healAfterMs === healAfterMs) return
  // A node of an earlier release does not say whether it was set.
  if (facts.cluster.isHealAfterSet ?? own.healAfterMs !== ClusterLimits.healAfterMsDefault) {
    const now = formatDurationOrOff(own.healAfterMs)
    return note(
      `warning: heal-after stays ${now}, as it was set here, but was ${was}; see "sunwise cluster heal-after"`,
    )
  }
  await retry(() => client.changeCluster('heal-after', { healAfterMs }))
  note(`heal-after is ${was}, as in the store of the backup`)
}

function sitesText({ sites, home, spans }: ClusterSettings): string {
  if (sites.length === 1) return `the site ${home}`
  return `the sites ${sites.join(', ')} with the home ${home}${spans ? ' and strong buckets that span them' : ''}`
}
