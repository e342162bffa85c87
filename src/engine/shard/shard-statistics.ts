/** Publishes the statistics of a shard in the control words of engine/storage/shard-memory.ts. */
import { ControlWord, WriteRefusal } from '../storage/shard-memory.ts'
import type { ShardStore } from '../storage/store.ts'

/** Publishes what the node thread needs for its decisions. */
export function publishStatistics(control: Int32Array, store: ShardStore): void {
  control[ControlWord.liveKiB] = Math.floor(store.live.bytes / 1024)
  control[ControlWord.tableKiB] = Math.floor(store.tables.fileBytes / 1024)
  control[ControlWord.logKiB] = Math.floor(store.log.bytesWritten / 1024)
  control[ControlWord.transientAdded] = store.live.transientAdded
  control[ControlWord.indexPermille] = Math.ceil(store.budget.indexShare * 1000)
  control[ControlWord.diskFullErrors] = store.maintenance.spaceErrors
  control[ControlWord.writeRefusal] = WriteRefusal[store.budget.writeRefusal ?? 'none']
  control[ControlWord.debtPermille] = Math.round(store.tables.debt * 1000)
}
