/**
 * The machine of a simulated node: its disk, its catalog and its clock, and what can happen to
 * them. They outlive the process (sim-node.ts).
 */
import assert from 'node:assert/strict'
import { Hysteresis } from '../../../src/base/hysteresis.ts'
import type { SeededRandom } from '../../../src/base/seeded-random.ts'
import {
  ClusterVersion,
  supportedVersions,
  type VersionRange,
  versionRowKey,
} from '../../../src/cluster/cluster-version.ts'
import { resyncAllEdit } from '../../../src/cluster/repair/resync-list.ts'
import { readResyncList } from '../../../src/cluster/repair/resync-list-format.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { acceptorCodec } from '../../../src/cluster/topology/topology-log-store.ts'
import type { LogPosition } from '../../../src/engine/storage/log/log-group.ts'
import type { Catalog } from '../../../src/env.ts'
import type { ActorId } from '../../../src/model/versions/version-set.ts'
import { SimCatalog, type SimCatalogImage } from '../sim-catalog.ts'
import { SimClock } from '../sim-clock.ts'
import { SimDisk, type SimDiskImage } from '../sim-disk.ts'
import { DiskReads } from './disk-reads.ts'
import { MachineSpeed } from './faults/machine-speed.ts'
import type { SimNodeOptions } from './sim-node-options.ts'

const diskSampleMs = 500
export const tablesDirectory = 'tables'

/** The files of a node, including the rows that a real host keeps in the catalog. */
type Snapshot = {
  readonly disk: SimDiskImage
  readonly catalog: SimCatalogImage
  readonly actor: ActorId
  readonly mayMissWrites: boolean
  readonly syncedEnd: LogPosition | undefined
}

/** Returns the catalog of a member's new directory. */
function newCatalog(random: SeededRandom): SimCatalog {
  const { oldest } = supportedVersions
  const value = new TextEncoder().encode(JSON.stringify({ active: oldest, prepared: oldest }))
  const catalog = new SimCatalog({ random })
  catalog.restore(new Map([[versionRowKey, value]]))
  return catalog
}

export abstract class SimMachine {
  readonly nodeId: string
  readonly name: string
  readonly disk: SimDisk
  readonly reads: DiskReads
  readonly speed: MachineSpeed
  readonly clock: SimClock
  readonly options: SimNodeOptions
  readonly random: SeededRandom
  actor: ActorId
  /** Whether the catalog says that writes below `sync` may be missing after a stop. */
  mayMissWrites = false
  /** The log's end in the catalog. Here it follows each sync at once, which tests best for false alarms. */
  syncedEnd: LogPosition | undefined
  /** Whether other nodes may know later writes of this node's actor. */
  needsNewActor = false
  /** Whether the node has started with its present disk before. */
  protected hasStarted = false
  catalog: SimCatalog
  /** The location of the data directory. It changes when a copy is restored. */
  protected directoryId = '0'
  protected founds: Topology | undefined
  /** The commits of the catalog that wait while the disk hangs. Undefined while it works. */
  #hungCommits: (() => void)[] | undefined
  protected diskStall = new Hysteresis()
  #diskSampleAtMs = 0
  /** The reading of an exact clock at simulated time 0. */
  #exactMs: number
  /** How far the wall clock was ever behind and ahead. */
  readonly offsetsMs = { least: 0, most: 0 }
  #snapshot: Snapshot | undefined
  /** Whether bits of the disk were flipped. */
  isRotten = false
  /** The cluster versions that the node's program supports. Changes apply at the next start. */
  build: VersionRange = supportedVersions

  constructor(options: SimNodeOptions) {
    this.options = options
    this.nodeId = options.nodeId
    this.name = options.name
    this.random = options.random
    this.founds = options.founds
    this.reads = new DiskReads(options.events)
    this.speed = new MachineSpeed(options.events)
    this.disk = new SimDisk({
      random: options.random.fork('disk'),
      readTime: {
        block: (bytes) => this.reads.chargeBlocking(bytes),
        delay: (bytes, finish) => this.delayRead(bytes, finish),
      },
    })
    this.catalog = newCatalog(options.random.fork('catalog'))
    this.clock = new SimClock()
    this.#exactMs = this.clock.epochMs()
    const acceptor = acceptorCodec.encode({ id: options.acceptor, directoryId: this.directoryId })
    this.catalog.commit([{ op: 'put', key: 'topology/acceptor', value: acceptor }], () => {})
    this.actor = this.newActor()
  }

  abstract get isUp(): boolean
  /** The number of times that the process has started. */
  starts = 0

  abstract kill(): void
  abstract scrub(): void
  abstract actOnLifecycle(action: () => void): void
  /** Ends an asynchronous read after its price. */
  protected abstract delayRead(bytes: number, finish: () => void): void

  /** Size of the node's table files. */
  get tableBytes(): number {
    const paths = this.disk.paths().filter((path) => path.startsWith(`${tablesDirectory}/`))
    return paths.reduce((sum, path) => sum + this.disk.sizeOf(path), 0)
  }

  /** The cluster version of the node's directory. */
  get storedVersion(): ClusterVersion {
    return new ClusterVersion(this.catalog, this.build)
  }

  /** Number of catalog rows that record damaged tables. */
  get damageRecorded(): number {
    return this.catalog.scan('damaged/').length
  }

  /** Partitions that the catalog lists for a resync. */
  get resyncList(): readonly number[] {
    return readResyncList(this.catalog)
  }

  /** Returns the catalog for one process run. */
  protected openCatalog(): Catalog {
    return this.#waitingForDisk(this.#nodeCatalog())
  }

  /** Returns the catalog for one run of the node. Commits that have not ended are lost with that run. */
  #nodeCatalog(): Catalog {
    const catalog = this.catalog
    const { events, commitMsMax, host } = this.options
    if (commitMsMax === undefined) return catalog
    const { starts } = this
    const commits: (() => void)[] = []
    return {
      get: (key) => catalog.get(key),
      scan: (prefix) => catalog.scan(prefix),
      commit: (edits, done) => {
        const copies = edits.map((edit) => (edit.op === 'put' ? { ...edit, value: edit.value.slice() } : edit))
        host?.commits(edits[0]!.key, false)
        commits.push(() => {
          host?.commits(edits[0]!.key, true)
          catalog.commit(copies, done)
        })
        events.after(this.random.fraction() * commitMsMax, () => {
          if (this.starts === starts) this.actOnLifecycle(commits.shift()!)
        })
      },
    }
  }

  #waitingForDisk(catalog: Catalog): Catalog {
    const { starts } = this
    const afterSync = this.speed.newSyncQueue((action) => {
      if (this.starts === starts) this.actOnLifecycle(action)
    })
    return {
      get: (key) => catalog.get(key),
      scan: (prefix) => catalog.scan(prefix),
      commit: (edits, done) => {
        const copies = edits.map((edit) => (edit.op === 'put' ? { ...edit, value: new Uint8Array(edit.value) } : edit))
        const commit = (): void => catalog.commit(copies, done)
        if (!this.isUp) return commit()
        afterSync(() => (this.#hungCommits === undefined ? commit() : this.#hungCommits.push(commit)))
      },
    }
  }

  /** Milliseconds that the wall clock is ahead of an exact one. */
  get offsetMs(): number {
    const { nowMs } = this.options.events
    this.clock.advanceTo(nowMs)
    return this.clock.epochMs() - nowMs - this.#exactMs
  }

  /** Sets the wall clock forward or back, and changes its rate. */
  jumpClock(byMs: number, rate = 1): void {
    this.recordOffset()
    this.clock.jumpEpoch(byMs)
    this.clock.setRate(rate)
    this.recordOffset()
  }

  /** Sets the wall clock forward, as all other clocks are. Its offset stays the same. */
  leap(byMs: number): void {
    this.recordOffset()
    this.clock.jumpEpoch(byMs)
    this.#exactMs += byMs
  }

  /** Updates `offsetsMs`. */
  recordOffset(): void {
    const { offsetMs, offsetsMs } = this
    offsetsMs.least = Math.min(offsetsMs.least, offsetMs)
    offsetsMs.most = Math.max(offsetsMs.most, offsetMs)
  }

  /** Makes syncs and commits of the catalog wait, until `resumeDisk` or the end of the process. */
  hangDisk(): void {
    this.#hungCommits ??= []
    this.disk.completions = 'queued'
  }

  resumeDisk(): void {
    this.actOnLifecycle(() => {
      for (const commit of this.#hungCommits ?? []) commit()
      this.#hungCommits = undefined
      this.disk.drain(this.random)
      this.disk.completions = 'immediate'
    })
  }

  protected sampleDisk(): void {
    const { nowMs } = this.options.events
    if (nowMs < this.#diskSampleAtMs) return
    this.#diskSampleAtMs = nowMs + diskSampleMs
    this.diskStall.sample(this.#hungCommits !== undefined)
  }

  /** Makes one of the next disk calls fail permanently. */
  failDisk(): void {
    this.disk.fail({
      kind: this.random.pick(['write', 'sync'] as const),
      error: 'EIO',
      nth: 1 + this.random.below(20),
    })
  }

  /** Forgets what the ended process has waited for. */
  protected releaseDisk(): void {
    this.#hungCommits = undefined
    this.disk.completions = 'immediate'
    this.diskStall = new Hysteresis()
  }

  get hasSnapshot(): boolean {
    return this.#snapshot !== undefined
  }

  /** Copies the disk and the catalog. */
  takeSnapshot(): void {
    this.#snapshot = {
      disk: this.disk.snapshot(),
      catalog: this.catalog.snapshot(),
      actor: this.actor,
      mayMissWrites: this.mayMissWrites,
      syncedEnd: this.syncedEnd,
    }
  }

  discardSnapshot(): void {
    this.#snapshot = undefined
  }

  /**
   * Kills the process and restores the snapshot as a copy of the directory, which the node detects.
   * With `isInPlace`, the whole disk is restored, and the files look like those of the last run.
   */
  restoreSnapshot(isInPlace = false): void {
    assert.ok(this.#snapshot !== undefined, 'There is a copy')
    if (this.isUp) this.kill()
    this.disk.restore(this.#snapshot.disk)
    this.catalog.restore(this.#snapshot.catalog)
    this.actor = this.#snapshot.actor
    this.mayMissWrites = this.#snapshot.mayMissWrites
    this.syncedEnd = this.#snapshot.syncedEnd
    this.isRotten = false
    if (!isInPlace) this.moveDirectory()
  }

  /** Copies the files of the stopped node to another disk. The node cannot know they are current. */
  moveDirectory(): void {
    this.actor = this.newActor()
    this.directoryId = `${this.starts}`
    this.catalog.commit([resyncAllEdit()], () => {})
  }

  /** Flips some bits of a file. Returns false if all files are empty. */
  rot(): boolean {
    const isHit = this.#flipIn('log/0', tablesDirectory)
    if (isHit) this.isRotten = true
    return isHit
  }

  /** Flips some bits of a table, which the node must detect and repair. False if there is no table. */
  damageTable(): boolean {
    this.options.events.after(this.random.fraction() * 10_000, () => this.scrub())
    return this.#flipIn(tablesDirectory)
  }

  #flipIn(...directories: readonly string[]): boolean {
    const paths = directories.flatMap((directory) => this.disk.listNow(directory).map((name) => `${directory}/${name}`))
    const files = paths.filter((path) => this.disk.sizeOf(path) > 0)
    if (files.length === 0) return false
    const path = this.random.pick(files)
    for (let left = this.random.between(1, 8); left > 0; left--)
      this.disk.flipBit(path, this.random.below(this.disk.sizeOf(path)), this.random.below(8))
    return true
  }

  /** Kills the node and replaces its disk with an empty one. */
  loseDisk(): void {
    if (this.isUp) this.kill()
    this.disk.wipe()
    this.syncedEnd = undefined
    this.isRotten = false
    this.catalog = newCatalog(this.random.fork(`catalog ${this.starts}`))
    this.founds = undefined
    this.hasStarted = false
    this.actor = this.newActor()
    this.mayMissWrites = false
  }

  newActor(): ActorId {
    return { low: this.random.u32(), high: this.random.u32() }
  }
}
