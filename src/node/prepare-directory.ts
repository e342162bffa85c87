/**
 * The part of a node's start before any shard runs. It checks that the directory suits the
 * settings, and keeps or replaces the actor. If the number of shards changed, it rewrites the log
 * for them.
 */

import { hostname } from 'node:os'
import type { Config } from '../config.ts'
import type { HostCatalog } from '../os/catalog.ts'
import { DeviceDisk } from '../os/disk/device-disk.ts'
import type { HostDisk } from '../os/disk/disk.ts'
import {
  loadActor,
  loadIdentity,
  prepareLog,
  prepareTables,
  refuseLostCatalog,
  refuseMember,
  refuseSalvage,
} from './data-directory/data-directory.ts'
import { type ActorRow, type Identity, type LogRow, NodeRecord } from './data-directory/node-record.ts'
import { checkTableMemory } from './data-directory/table-memory-check.ts'
import { salvageTables } from './data-directory/table-salvage.ts'
import type { EventLog } from './monitoring/event-log.ts'
import { checkPeerSecurity, type PeerSecurity } from './peer-security.ts'

type Options = Parameters<typeof checkTableMemory>[3] & {
  readonly config: Config
  readonly isMember?: boolean
  readonly joins?: boolean
  readonly peerSecurity?: PeerSecurity | undefined
  readonly salvage: boolean
  readonly logger: EventLog
}

export type PreparedDirectory = {
  readonly catalog: HostCatalog
  readonly record: NodeRecord
  readonly identity: Identity
  readonly actor: ActorRow
  /** The actor of the last process run, if there was one. */
  readonly previousActor: ActorRow | undefined
  readonly logRow: LogRow
  /** Whether the last process run ended without a clean stop. */
  readonly wasInterrupted: boolean
}

/** The caller must hold the lock of the directory. */
export async function prepareDirectory(
  options: Options,
  catalog: HostCatalog,
  disk: HostDisk,
): Promise<PreparedDirectory> {
  const { config, salvage, logger, isMember = false, joins = false } = options
  const record = NodeRecord.open(catalog, config.directory)
  if (record.log === undefined) refuseLostCatalog(disk, config.directory, 'new')
  if (!isMember) refuseMember(record, config.directory)
  else if (salvage) refuseSalvage(record, config.directory)
  if (options.peerSecurity !== undefined) await checkPeerSecurity(options.peerSecurity, record)
  const identity = await loadIdentity(record, joins)
  // Members may share a host, so only a single node uses the host name as its name.
  logger.identify(isMember ? identity.nodeId : hostname())
  const previousActor = record.actor
  const wasInterrupted =
    previousActor !== undefined && record.log !== undefined && record.cleanEnds(record.log.generation) === undefined
  const actor = await loadActor(record, config.directory, salvage, logger)
  const shortage = checkTableMemory(catalog, record.log?.shards ?? 0, config, options)
  if (shortage !== undefined) logger.emit('memory.low', { reason: shortage })
  const logRow = await prepareLog(catalog, record, disk, config, salvage, logger)
  prepareTables(catalog, disk)
  if (salvage) await salvageTables(catalog, new DeviceDisk(disk.root), logRow.shards, logger)
  return { catalog, record, identity, actor, previousActor, logRow, wasInterrupted }
}
