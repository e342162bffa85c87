/**
 * The cluster version: one number that stands for all formats on disk and between nodes. It lets a
 * cluster change its formats without downtime, as in etcd and CockroachDB.
 *
 * Say release B adds version 2. Its nodes read the formats of versions 1 and 2, but they write and
 * send only those of the **active** version, which is still 1. So they work beside nodes of release
 * A, and can be rolled back. When all nodes run B, an operator raises the version in two steps
 * (cluster/cluster-upgrade.ts):
 *
 *   prepare    each node records that its directory needs version 2. Release A now refuses it
 *   activate   the topology gets version 2, and each node switches to the new formats
 *
 * Nodes switch at different moments, so a node can receive and store a new record before it has
 * switched. Without the first step, release A could then open that directory and misread the
 * record.
 *
 * A node outside a cluster takes both steps at once. Both numbers are in the catalog row `version`,
 * which every release must be able to read, so its form never changes:
 *
 *   { "active": 1, "prepared": 2 }
 *
 * CONTRIBUTING.md says how to change a format.
 */
import { badRow, SunwiseError } from '../base/errors.ts'
import type { Catalog, Done } from '../env.ts'

/** The cluster versions from `oldest` to `newest`, both included. */
export type VersionRange = { readonly oldest: number; readonly newest: number }

/** The cluster versions that this build supports. */
export const supportedVersions: VersionRange = { oldest: 1, newest: 3 }

/** The first cluster version that has each feature. */
export const firstVersionWith = {
  /** A store says which bucket is Redis database 0. */
  redisBucket: 2,
  /** A strong bucket refuses a Redis `MSET` that cannot be atomic. */
  atomicMset: 2,
  /** A restore keeps fencing tokens growing, and a backup has `heal-after` and the sites. */
  restoredSettings: 2,
  /** The cluster keeps its tombstones for a removed node. */
  removedWithData: 2,
  /** For a count, replicas send tallies instead of their keys. */
  tallies: 2,
  /** A node records that it founded a cluster without data, and members probe the addresses of all absent ones. */
  emptyFounding: 3,
  /** The absence of a key has an ETag, which Redis `WATCH` uses. */
  watchedAbsences: 3,
  /** Nodes tell each other how many pub/sub subscribers they have. */
  subscriberCounts: 3,
  /** Tables have format 9 (`tableFormatIn`), and a list of a merging bucket gets outlines instead of values. */
  outlines: 3,
  /** The members run `sunwise compact` together. */
  manualCompaction: 3,
} as const

/** What changes for clients when a version becomes active. */
const changesByVersion: Readonly<Record<number, readonly string[]>> = {
  2: [
    'A strong bucket refuses a Redis MSET that cannot be atomic, such as one with keys of several slots. ' +
      'To allow it, run: sunwise bucket create BUCKET --consistency strong --non-atomic-multi',
  ],
  3: [
    'A Redis EXEC fails if a watched key was absent, and has been created and deleted again.',
    'The reply of a Redis PUBLISH counts the subscribers of all nodes.',
  ],
}

/** Returns what changes for clients when the version rises from `previous` to `next`. */
export function changesBetween(previous: number, next: number): readonly string[] {
  return Object.entries(changesByVersion).flatMap(([version, changes]) =>
    Number(version) > previous && Number(version) <= next ? changes : [],
  )
}

/** The versions of a data directory. Both are 0 in a new one. */
export type DirectoryVersion = { readonly active: number; readonly prepared: number }

export const versionRowKey = 'version'

/** Returns "cluster version 1", or "cluster versions 1 to 2". */
export function versionsText({ oldest, newest }: VersionRange): string {
  return oldest === newest ? `cluster version ${oldest}` : `cluster versions ${oldest} to ${newest}`
}

/** Returns why a request is refused while an earlier cluster version is active. */
export function needsVersion(version: number): string {
  return `it needs cluster version ${version}. Run "sunwise cluster upgrade" first`
}

/** Returns the error for files of a build that had no cluster version yet, or another form of version 1. */
export function unreleasedDirectory(what: string): SunwiseError {
  const advice = 'Export or back up its data with that build, and load it into an empty store: see CHANGELOG.md'
  return new SunwiseError(
    'DIRECTORY_UNUSABLE',
    `Cannot use ${what}: a build from before release 0.1.0 wrote it. ${advice}`,
  )
}

/** Returns why a build cannot open a data directory, or undefined if it can. */
export function unsupportedDirectory(
  directory: string,
  { active, prepared }: DirectoryVersion,
  supported = supportedVersions,
): SunwiseError | undefined {
  const isTooNew = prepared > supported.newest
  if (!isTooNew && active >= supported.oldest) return undefined
  if (active === 0 && prepared === 0) return unreleasedDirectory(`the data directory "${directory}"`)
  const problem = `it has cluster version ${isTooNew ? prepared : active}, and this build supports ${versionsText(supported)}`
  const advice = isTooNew
    ? 'Start a later release. A node cannot be rolled back after "sunwise cluster upgrade"'
    : 'Upgrade through the releases in between, and run "sunwise cluster upgrade" after each'
  return new SunwiseError('DIRECTORY_UNUSABLE', `Cannot use the data directory "${directory}": ${problem}. ${advice}`)
}

export class ClusterVersion {
  readonly supported: VersionRange
  readonly #catalog: Catalog
  readonly #listeners: (() => void)[] = []
  #stored: DirectoryVersion
  /** Includes the commits in progress, so that a later commit cannot lower what an earlier one has raised. */
  #wanted: DirectoryVersion

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog, supported = supportedVersions) {
    this.#catalog = catalog
    this.supported = supported
    this.#stored = this.#wanted = decodeRow(catalog.get(versionRowKey))
  }

  /** The version whose formats this node writes and sends. It never goes down. */
  get active(): number {
    return this.#stored.active
  }

  /** A build must support this version to open the directory. It is at least `active`. */
  get prepared(): number {
    return this.#stored.prepared
  }

  /** The versions that a cluster may have if this node is to take part. */
  get usable(): VersionRange {
    return { oldest: this.active, newest: this.supported.newest }
  }

  /** What this node reports about its build and its directory. */
  describe(): VersionRange & DirectoryVersion {
    return { ...this.supported, ...this.#stored }
  }

  /** Calls `listener` whenever `active` has risen. */
  onActivated(listener: () => void): void {
    this.#listeners.push(listener)
  }

  /** Makes builds without `version` refuse this directory. Calls `done` when that is durable. */
  prepare(version: number, done: Done): void {
    this.#raise({ active: 0, prepared: version }, done)
  }

  /** Switches to the formats of `version`, once that is durable. An older version changes nothing. */
  activate(version: number, done: Done): void {
    this.#raise({ active: version, prepared: version }, done)
  }

  #raise({ active, prepared }: DirectoryVersion, done: Done): void {
    if (active <= this.active && prepared <= this.prepared) return done(undefined)
    if (prepared > this.supported.newest) {
      const message = `Cannot use cluster version ${prepared}: this build supports ${versionsText(this.supported)}`
      return done(new SunwiseError('CONFLICT', message))
    }
    const row = { active: Math.max(active, this.#wanted.active), prepared: Math.max(prepared, this.#wanted.prepared) }
    this.#wanted = row
    const value = new TextEncoder().encode(JSON.stringify(row))
    this.#catalog.commit([{ op: 'put', key: versionRowKey, value }], (error) => {
      if (error !== undefined) return done(error)
      const hasRisen = row.active > this.active
      this.#stored = row
      if (hasRisen) for (const listener of this.#listeners) listener()
      done(undefined)
    })
  }
}

function decodeRow(row: Uint8Array | undefined): DirectoryVersion {
  if (row === undefined) return { active: 0, prepared: 0 }
  let parsed: Partial<DirectoryVersion> | null
  try {
    parsed = JSON.parse(new TextDecoder().decode(row))
  } catch (cause) {
    throw badRow(versionRowKey, cause)
  }
  const { active = Number.NaN, prepared = Number.NaN } = parsed ?? {}
  if (!Number.isInteger(active) || !Number.isInteger(prepared) || active > prepared) throw badRow(versionRowKey)
  return { active, prepared }
}
