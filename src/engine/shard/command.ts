/**
 * Defines the commands to a shard that are about whole partitions. Each is a frame
 * (engine/frames/frame.ts), and gets a response frame (engine/frames/response-frame.ts). Commands
 * never reach a disk or another node, so their format needs no version.
 *
 * Track command: these partitions have replicas on other nodes from now on.
 *
 *      0 u8 kind   1 u8 flag (1: new here and empty, 2: lost their data)   4 u32 requestId
 *      8 u32 count   12 count x u16 partition
 *
 * Drop command: deletes partitions whose data other nodes have
 * (engine/storage/partitions/dropped-partitions.ts). The layout is that of the track command,
 * without a flag.
 *
 * Compare command, for replicas that compare a partition:
 *
 *      0 u8 kind   1 u8 CompareVerb   2 u16 partition   4 u32 requestId   8 u32 payloadBytes
 *     12 u32 0   16 payload padded
 *
 * Each verb has a payload and a response:
 *
 *     summary     the writes known to be on every replica, or empty
 *                 -> root, dot set and more (partition-summary.ts)
 *     scanSummary the same, and the response has the highest dots (partition-summary.ts)
 *     buildTree   -
 *                 -> u32 bytes read from tables, after one step of building the hash tree
 *     children    u16 x inner nodes of the tree
 *                 -> i32 x 2 x 16 per node: the hash halves of its children (hash-tree.ts).
 *                    Empty if the tree is not built
 *     leafKeys    u16 x leaves, in ascending order
 *                 -> u32 bytes read from tables, u16 number of leaves that the response covers, then
 *                    for each of their keys
 *                    { u16 leaf, u16 keyBytes, u32 bucketId, u32 digestLow, u32 digestHigh, key }
 *     joinDotSet  u32 resync generation when the comparison began | the other replica's dot set
 *                 -> empty; NOT_READY if that generation has changed
 *     resync      empty, or u32 generation of the resync that is complete
 *                 -> u32 resync generation, or 0 (engine/storage/partitions/shard-partitions.ts)
 *     joinStable  the writes known to be on every replica, or empty
 *                 -> all writes known here to be on every replica (model/versions/stability.ts)
 *     attest      -
 *                 -> the writes that this replica has, once they are on stable storage. Empty if
 *                    it cannot attest any now
 *     trace       u8 count
 *                 -> u8 Trace x count, for this partition and those after it
 *     isComplete  u8 ResyncAction to take first
 *                 -> u8 1 if all lost data is back, durably
 *     counters    u32 actorLow, u32 actorHigh, u16 count
 *                 -> u64 x count: the actor's highest counter seen in this partition and in those
 *                    after it, or 0
 *
 * These verbs store what a transfer or a load has received (engine/storage/partitions/ingests.ts):
 *
 *     addChunk    u32 id, u32 index, u32 bucketId, u32 checksum | chunk (storage/tables/ingest.ts)
 *                 -> u8 1 if the ingest has enough for a table
 *     ingest      u32 id, u8 `IngestFlag`
 *                 -> empty, once the table is durable
 *     load        in place of `ingest`: u32 id, u64 time of the stamp in ms | ranges of dots
 *                 (engine/storage/bulk-entries.ts), or none if the shard must assign them
 *                 -> the ranges that it has assigned, once the table is durable
 *     unmerged    u32 id
 *                 -> u32 bucketId | the next entries of that bucket that the table lacks.
 *                    Empty at the end
 *     discard     u32 id
 *                 -> empty
 *
 * A **resync generation** is a number that identifies one loss of data, or 0 if there is none. A
 * write is **stable** once it is known to be on every replica. An **ingest** collects the chunks of
 * transfers, and writes them as one table.
 */

/** Second byte of a compare command. */
export const CompareVerb = {
  attest: 0,
  summary: 1,
  buildTree: 2,
  children: 3,
  leafKeys: 4,
  joinDotSet: 5,
  joinStable: 6,
  resync: 7,
  trace: 8,
  isComplete: 9,
  counters: 10,
  scanSummary: 11,
  addChunk: 12,
  ingest: 13,
  unmerged: 14,
  discard: 15,
  load: 16,
} as const

/**
 * What a shard knows about the history of a partition. `alone`: it never had other replicas.
 * `untouched`: it never had data. `touched`: it had data.
 */
export const Trace = { alone: 0, untouched: 1, touched: 2 } as const

/**
 * What the shard does before it responds to `isComplete`. `end`: end the resync without exchanges.
 * `salvage`: remove the damaged blocks. `discard`: also remove tables that could not be opened.
 */
export const ResyncAction = { none: 0, end: 1, salvage: 2, discard: 3 } as const

export const trackCommandBytes = 12
export const compareCommandBytes = 16
