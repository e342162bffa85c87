/**
 * Serves the control socket of a running node (data-directory/control-socket.ts). Commands on the
 * same machine use it to pin the node's files for a checkpoint, and to ask for known damage.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { missingTables, recordedDamage } from '../engine/storage/tables/table-catalog.ts'
import type { HostCatalog } from '../os/catalog.ts'
import { catalogFileName } from '../os/catalog-file.ts'
import type { HostDisk } from '../os/disk/disk.ts'
import type { PinnedDirectory } from '../os/disk/pinned-directory.ts'
import type { ShardSupervisor } from '../threads/shard-supervisor.ts'
import { type ControlNode, type ControlSocket, openControlSocket } from './data-directory/control-socket.ts'
import { missingLogParts } from './data-directory/data-directory.ts'
import { missingLog } from './data-directory/log-files.ts'
import { type Identity, isCopiedRow, type LogRow } from './data-directory/node-record.ts'
import { PinLease, type PinnableNode } from './data-directory/pin-lease.ts'
import { tablesDirectory } from './data-directory/reshard.ts'

/** The data directory of a running node, and the catalog that lists the files it should have. */
export type NodeFiles = {
  readonly directory: PinnedDirectory
  readonly disk: HostDisk
  readonly catalog: HostCatalog
  readonly logRow: LogRow
}

export type NodeControlOptions = Pick<ControlNode, 'version' | 'serveApi'> &
  Pick<PinnableNode, 'problem'> & {
    readonly files: NodeFiles
    readonly workers: Pick<ShardSupervisor, 'crashes' | 'pin' | 'sendToWorkers'>
    readonly isMember: boolean
    readonly identity: () => Identity
  }

export class NodeControl {
  readonly #options: NodeControlOptions
  readonly #lease: PinLease
  #socket: ControlSocket | undefined

  constructor(options: NodeControlOptions) {
    const { files, workers, isMember, identity, problem } = options
    this.#options = options
    this.#lease = new PinLease({
      problem,
      crashes: () => workers.crashes,
      pinShards: async () => {
        checkLogFiles(files)
        return await workers.pin()
      },
      // Shards that are down pin nothing, and neither do their restarted workers.
      releaseShards: (what) => workers.sendToWorkers({ type: 'release', what }),
      describe: () => ({
        identity: identity(),
        log: files.logRow,
        isMember,
        rows: files.catalog.scan('').filter(([key]) => isCopiedRow(key)),
      }),
    })
  }

  /** Starts to listen. Rejects with DIRECTORY_UNUSABLE. */
  async open(): Promise<void> {
    const { files, version, serveApi } = this.#options
    this.#socket = await openControlSocket(files.directory, {
      version,
      pin: () => this.#lease.pin(),
      damage: () => [...missingFiles(files).map((path) => `${path}: it is missing`), ...recordedDamage(files.catalog)],
      serveApi,
    })
  }

  get isPinned(): boolean {
    return this.#lease.isHeld
  }

  /** Aborts the current pin, because it may keep obsolete files from being removed. */
  diskIsFull(): void {
    this.#lease.diskIsFull()
  }

  async close(): Promise<void> {
    await this.#socket?.close()
  }
}

/** @throws LOG_CORRUPT if a part of the log was deleted under the running node */
export function checkLogFiles({ directory, disk, catalog, logRow }: NodeFiles): void {
  const missing = missingLogParts(catalog, disk, logRow)
  if (missing.length > 0) throw missingLog(directory.path, missing)
}

/** Returns the files that were deleted under the running node. */
function missingFiles({ directory, disk, catalog, logRow }: NodeFiles): string[] {
  const catalogPath = `catalog/${catalogFileName}`
  return [
    ...(existsSync(join(directory.path, catalogPath)) ? [] : [catalogPath]),
    ...missingLogParts(catalog, disk, logRow),
    ...missingTables(catalog, disk, tablesDirectory).map((name) => `${tablesDirectory}/${name}`),
  ]
}
