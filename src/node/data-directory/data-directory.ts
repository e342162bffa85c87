/**
 * Prepares the data directory at a start, before any worker runs. Refuses unusable directories,
 * creates what is missing, and reports missing files that should exist. Loads the node's identity,
 * the actor of this process run, and its log.
 */
import { randomBytes } from 'node:crypto'
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import { firstVersionWith } from '../../cluster/cluster-version.ts'
import { resyncAllEdit } from '../../cluster/repair/resync-list.ts'
import type { Config } from '../../config.ts'
import { strayFiles } from '../../engine/storage/tables/table-catalog.ts'
import type { CatalogEdit, Logger } from '../../env.ts'
import { etagBaseMax, nextETagBase } from '../../model/versions/strong/etag-base.ts'
import type { HostCatalog } from '../../os/catalog.ts'
import { catalogFileName } from '../../os/catalog-file.ts'
import type { HostDisk } from '../../os/disk/disk.ts'
import { existingParent, makeDirectories } from '../../os/disk/make-directory.ts'
import { dateNow } from '../../os/real-time.ts'
import { settled } from '../../os/settled.ts'
import { segmentBytesOf } from '../../threads/memory-plan.ts'
import { accessError, checkAccess } from './directory-access.ts'
import { missingLog, missingLogFiles } from './log-files.ts'
import { type ActorRow, type Identity, type LogRow, type NodeRecord, settingsEdit } from './node-record.ts'
import { logDirectoryOf, reshard, tablesDirectory } from './reshard.ts'

/**
 * Creates the data directory if it is missing.
 * @throws DIRECTORY_UNUSABLE if this process may not use all of it
 */
export function makeDirectory(directory: string): void {
  try {
    makeDirectories(directory, 0o700)
  } catch (cause) {
    throw accessError(directory, existingParent(directory), cause)
  }
  checkAccess(directory)
}

/** Refuses to start a cluster member as a single node. Its writes would not reach the other replicas. */
export function refuseMember(record: NodeRecord, directory: string): void {
  if (!record.isMember && !record.isJoining) return
  const message = `The data directory "${directory}" belongs to a member of a cluster; start it with --peer`
  throw new SunwiseError('DIRECTORY_UNUSABLE', message)
}

/**
 * Refuses to salvage a cluster member. Its partition dot sets would still cover the records that a
 * salvage drops. The other replicas would treat these records as deleted, and delete them too. A
 * new member in its place gets all data from the others.
 */
export function refuseSalvage(record: NodeRecord, directory: string): void {
  if (!record.isMember) return
  const message =
    `Cannot salvage "${directory}": it belongs to a member of a cluster. ` +
    'To recover its data from the other replicas, start a node with an empty directory, ' +
    `--join and --replaces ${record.identity?.nodeId ?? ''}`
  throw new SunwiseError('DIRECTORY_UNUSABLE', message)
}

/** Returns two random 32-bit words, for an actor or a secret. */
export function randomWords(): { readonly low: number; readonly high: number } {
  const bytes = randomBytes(8)
  return { low: bytes.readUInt32LE(0), high: bytes.readUInt32LE(4) }
}

/**
 * Returns the node's identity, and creates it in a new directory. That is a new store, with the
 * newest cluster version. But a node that `joins` begins with the oldest, because its cluster may
 * not have been upgraded yet.
 */
export async function loadIdentity(record: NodeRecord, joins: boolean): Promise<Identity> {
  const present = record.identity
  if (present !== undefined) return present
  const { oldest, newest } = record.version.supported
  await settled((done) => record.version.activate(joins ? oldest : newest, done))
  const identity: Identity = {
    nodeId: randomBytes(8).toString('hex'),
    clusterId: newClusterId(),
    clusterKey: randomBytes(16).toString('base64'),
  }
  await (joins ? record.putIdentity(identity) : record.putNewStore(identity))
  return identity
}

export function newClusterId(): string {
  return randomBytes(8).toString('hex')
}

/** Identifies the files of a data directory. A copy of the directory gives a different result. */
function directoryIdOf(directory: string): Omit<ActorRow, 'low' | 'high'> {
  const { dev, ino } = statSync(directory)
  // A copy restored into the same directory brings new files, but they may reuse the old inode
  // numbers.
  const file = statSync(join(directory, 'catalog', catalogFileName))
  return { device: dev, inode: ino, catalogInode: file.ino, catalogBornMs: file.birthtimeMs }
}

/**
 * Returns the actor of this process run, which is durable before the first write. Keeps the last
 * process run's actor, unless some of its writes may be lost. Writes may be lost after a crash with
 * unsynced writes, in a copied directory, or after a salvage. When in doubt, creates a new actor.
 *
 * Strong writes are always synced, so only a copy or a salvage also needs a new ETag base. A member
 * needs none, because its ETags follow the terms of its cluster.
 */
export async function loadActor(
  record: NodeRecord,
  directory: string,
  salvage: boolean,
  logger: Logger,
): Promise<ActorRow> {
  const directoryId = directoryIdOf(directory)
  const present = record.actor
  const isSame =
    present !== undefined &&
    present.device === directoryId.device &&
    present.inode === directoryId.inode &&
    present.catalogInode === directoryId.catalogInode &&
    present.catalogBornMs === directoryId.catalogBornMs
  if (isSame && !record.isUnsynced && !salvage) return { ...present }
  const actor: ActorRow = { ...randomWords(), ...directoryId }
  // A copy may be old and lack writes that other nodes have seen. Only inodes reveal a copy: the
  // device number and birth time can also change for other reasons.
  const isCopy = present?.inode !== directoryId.inode || present.catalogInode !== directoryId.catalogInode
  const edits = isCopy && record.isMember ? [resyncAllEdit()] : []
  // A needless new base costs less than a missed one, so here the birth time counts too.
  const mayBeOld =
    record.log !== undefined && (isCopy || salvage || present.catalogBornMs !== directoryId.catalogBornMs)
  if (mayBeOld && !record.isMember && !record.isJoining) edits.push(...raisedETagBase(record, directory, logger))
  // One commit: after it, nothing shows that these files are a copy.
  await record.putActor(actor, edits)
  if (isCopy && record.isMember) logger.emit('node.moved', { directory })
  return actor
}

/**
 * Returns the edits that make the next ETags of a single node exceed those that its files have
 * missed, as a restore does. The store may have issued any number of them since its checkpoint.
 */
function raisedETagBase(record: NodeRecord, directory: string, logger: Logger): CatalogEdit[] {
  const { redisBucket, etagBase: own = 0 } = record.metadata()
  const etagBase = nextETagBase({ wallMs: dateNow(), own, backedUp: own })
  const { active } = record.version
  if (active >= firstVersionWith.restoredSettings && etagBase <= etagBaseMax)
    return [settingsEdit({ redisBucket, etagBase })]
  const reason = etagBase > etagBaseMax ? 'the clock is too far ahead' : `it has cluster version ${active}`
  logger.emit('node.tokensMayFall', { directory, reason })
  return []
}

/**
 * Returns the description of the log that this process run writes. Redistributes the log if the
 * number of shards or the segment size has changed.
 */
export async function prepareLog(
  catalog: HostCatalog,
  record: NodeRecord,
  disk: HostDisk,
  config: Config,
  salvage: boolean,
  logger: Logger,
): Promise<LogRow> {
  const segmentBytes = segmentBytesOf(config)
  const present = record.log
  if (present === undefined) {
    const row: LogRow = { generation: 1, shards: config.shards, segmentBytes, secret: randomWords(), retired: [] }
    for (let shard = 0; shard < config.shards; shard++) disk.makeDirectoryNow(logDirectoryOf(1, shard))
    await record.putLog(row)
    return row
  }
  // If parts of the log are missing, a start would treat their data as never written, and would
  // reuse bucket ids and counters. Salvage takes a new actor, so it can continue.
  const missing = missingLogParts(catalog, disk, present)
  if (missing.length > 0 && !salvage) throw missingLog(config.directory, missing)
  for (const path of missing) logger.emit('salvage.missing', { path, directory: config.directory })
  const isSame = present.shards === config.shards && present.segmentBytes === segmentBytes
  const isTidy = disk.listNow('log').every((name) => Number(name) === present.generation)
  if (isSame && present.retired.length === 0 && isTidy && !salvage) return present
  return reshard({ disk, catalog, record, present, shards: config.shards, segmentBytes, salvage, logger })
}

/** Creates the directory of tables, and removes files left by interrupted jobs. */
export function prepareTables(catalog: HostCatalog, disk: HostDisk): void {
  disk.makeDirectoryNow(tablesDirectory)
  for (const name of strayFiles(catalog, disk, tablesDirectory)) disk.removeNow(`${tablesDirectory}/${name}`)
}

/** Returns the missing directories of shards, or else the missing files of their logs. */
export function missingLogParts(catalog: HostCatalog, disk: HostDisk, { generation, shards }: LogRow): string[] {
  const found = new Set(disk.listNow(`log/${generation}`))
  return Array.from({ length: shards }, (_, shard) => {
    const directory = logDirectoryOf(generation, shard)
    return found.has(String(shard)) ? missingLogFiles(catalog, disk, directory) : [directory]
  }).flat()
}

/**
 * Refuses a directory with logs or tables whose catalog is missing or new. A start would take the
 * tables for leftovers and remove them.
 */
export function refuseLostCatalog(disk: HostDisk, directory: string, catalog: 'missing' | 'new'): void {
  const generations = disk.listNow('log').filter((name) => /^\d+$/.test(name))
  // A first start creates the catalog, then the empty log directories, then the log row.
  const isUsed = (path: string): boolean =>
    disk.listNow(path).some((shard) => disk.listNow(`${path}/${shard}`).length > 0)
  const found =
    generations.map((name) => `log/${name}`).find((path) => catalog === 'missing' || isUsed(path)) ??
    (disk.listNow(tablesDirectory).some((name) => name.endsWith('.sst')) ? tablesDirectory : undefined)
  if (found === undefined) return
  const message =
    `The catalog of "${directory}" is ${catalog}, but "${found}" is from an earlier run; ` +
    'copy the catalog back, restore a backup, or use an empty directory'
  throw new SunwiseError('CATALOG_CORRUPT', message)
}
