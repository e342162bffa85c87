/** The names of all faults, in the groups from which profiles draw them. */

import type { siteKinds } from '../sim-sites.ts'
import type { absenceKinds } from './absences.ts'
import type { ambushKinds } from './ambushes.ts'
import type { idlePartitionKinds } from './idle-partition.ts'
import type { slowDiskKinds } from './slow-disks.ts'
import type { slowNodeKinds } from './slow-nodes.ts'
import type { upgradeKinds } from './upgrades.ts'
import type { wrongClockKinds } from './wrong-clocks.ts'

/** Faults that lose no write acknowledged with durability `sync`. */
export const faultKinds = [
  'loss',
  'repeat',
  'flip',
  'delay',
  'clog',
  'partition',
  'kill',
  'shard',
  'power',
  'pause',
  'skew',
  'busy',
  'diskFull',
  'diskError',
] as const
/**
 * Faults that lose acknowledged writes of a node. They strike only one node per run, so another
 * member of the write quorum still has each write. At most W - 1 of the nodes that acknowledged it
 * may lose it.
 *
 * `damage` flips bits in tables, which are immutable. `lostPages` restarts a shard without its
 * unsynced data while the node keeps running.
 */
export const losingKinds = ['lostWrites', 'lostPages', 'lostDisk', 'oldSnapshot', 'bitRot', 'damage'] as const
/** After these faults, a restarted node cannot detect the loss. Reads may miss data until replicas are compared. */
export const unnoticedKinds = ['lostWrites', 'lostPages', 'bitRot', 'oldImage'] as const
/**
 * Restores an old image of the whole disk, like a VM snapshot. Only other nodes can show that.
 * `rollback` keeps within the limit in docs/reference/guarantees.md: the node reaches them when it
 * starts, so no read may miss anything. `oldImage` strikes at any time.
 */
export const imageKinds = ['oldImage', 'rollback'] as const
/** Not a fault: the data directories of some or all nodes are moved to other disks. */
export const copyKinds = ['newDisks'] as const
/** Not a fault: members join and leave, and partitions of the whole cluster move. */
export const changeKinds = ['members'] as const
/**
 * Not a fault: the replication factor changes. The history of available buckets still counts the
 * first factor. So their clients must use only majorities, which overlap at any factor.
 */
export const factorKinds = ['replicas'] as const
/** Moves partitions that clients use to other replicas. Much faster than a change of members. */
export const moveKinds = ['moves'] as const
/** For seconds, replicas get no records from each other. So a write stays on its first replica, and fails. */
export const mergeKinds = ['lostMerges'] as const
/** One node, always the same, is down for seconds. Meanwhile the others may drop tombstones that all of them have. */
export const outageKinds = ['outage'] as const
/**
 * `offset` sets one clock a little off, too little for its node to correct it. `leap` sets all
 * clocks forward by a minute or two. That ages tombstones and messages at no cost. `late` holds
 * single messages back for seconds. `lag` makes some links slow, so that replicas differ while
 * requests still succeed.
 */
export const timeKinds = ['offset', 'leap', 'late', 'lag'] as const
/**
 * One node, always the same, is killed, paused or cut off. Without other faults but `offset`, no
 * request at another node may fail.
 */
export const oneNodeKinds = ['oneNode'] as const
/**
 * All nodes of a site but one, always the same, are killed or cut off from it for seconds. Without
 * other faults but `offset`, no request at that node may fail if it may degrade.
 */
export const lastNodeKinds = ['lastNode'] as const
/** Not a fault: a key is overwritten with large values, so that replicas reclaim space. */
export const churnKinds = ['churn'] as const
/** All nodes lose power at once. */
export const blackoutKinds = ['blackout'] as const
/**
 * `allBusy` makes all nodes refuse frames at once, so that no replica takes a read repair.
 * `badChunks` damages what a transfer copies (bad-chunks.ts). `unseenRollback` is a `rollback` by
 * one write, whose witnesses crash before they store the node's progress. Only the counters in
 * their data then show it. Use it together with `rollback`.
 */
export const rareKinds = ['allBusy', 'badChunks', 'unseenRollback'] as const
/** For seconds, a disk has space for the writes of clients, but little or none for moves. */
export const smallDiskKinds = ['smallDisk'] as const
export type FaultKind = (
  | typeof smallDiskKinds
  | typeof rareKinds
  | typeof idlePartitionKinds
  | typeof absenceKinds
  | typeof blackoutKinds
  | typeof ambushKinds
  | typeof churnKinds
  | typeof mergeKinds
  | typeof slowDiskKinds
  | typeof slowNodeKinds
  | typeof upgradeKinds
  | typeof timeKinds
  | typeof wrongClockKinds
  | typeof oneNodeKinds
  | typeof lastNodeKinds
  | typeof siteKinds
  | typeof faultKinds
  | typeof losingKinds
  | typeof imageKinds
  | typeof copyKinds
  | typeof changeKinds
  | typeof factorKinds
  | typeof moveKinds
  | typeof outageKinds
)[number]
