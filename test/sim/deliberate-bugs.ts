/**
 * Deliberate bugs, each with the test that must catch it. A test that catches none proves nothing.
 * A guarantee whose bug no test catches is only a hope. Patches match exact source text. If you
 * change a line that a patch names, adapt the patch.
 *
 * Two kinds of bugs are tested elsewhere:
 * - broken readers in test/storage/memory/resident-reader-threads.test.ts
 * - broken merges in test/versions/causal-histories.test.ts
 */

export type Patch = {
  /**
   * The top-level class, function or const that contains the text. It finds the file, so patches
   * survive when code moves to another file. Only one file may declare the name.
   */
  readonly of: string
  readonly from: string
  readonly to: string
}

export type DeliberateBug = {
  /** What the program does wrong. */
  readonly what: string
  readonly patches: readonly Patch[]
  /** The test that must fail: file and name. */
  readonly test: { readonly file: string; readonly name: string }
  /** A seed of the random sweep that also finds the bug. */
  readonly foundBySeed?: number
}

const modelTest = (name: string) => ({ file: 'test/storage/shard-model.test.ts', name: `Shard and store: ${name}` })
const faultTest = (name: string) => ({ file: 'test/storage/store-faults.test.ts', name: `Store: ${name}` })
const retirement = (which: string) => ({
  file: 'test/storage/store-retirement.test.ts',
  name: `Store: a segment ${which} is retired after what is newer is on stable storage`,
})
const clientTest = (name: string) => ({ file: 'test/client/connect.test.ts', name })
const synced = modelTest('synced writes equal the model through stops, kills and power cuts')
const anyDurability = modelTest('writes of all durabilities lose no more than they may')
const coldKeys = {
  file: 'test/shard/cold-keys.test.ts',
  name: 'Shard: commands on a cold key stay in their order, while those on other keys overtake them',
}
const largeLists = (name: string) => ({ file: 'test/shard/list-large.test.ts', name })
const beyondMemory = modelTest('data beyond memory, synced, equals the model')
const beyondMemoryOfAll = modelTest('data beyond memory, of all durabilities, loses no more than it may')
const fullDisk = (name: string) => ({ file: 'test/storage/space/disk-full-recovery.test.ts', name })
const tableFaults = (name: string) => ({ file: 'test/storage/tables/table-faults.test.ts', name: `Tables: ${name}` })
const syncedLater = modelTest('syncs that end later change nothing')
const chainTest = (name: string) => ({ file: 'test/cluster/topology/chain.test.ts', name: `Chain: ${name}` })
const chainLives = chainTest('nodes agree on every epoch and apply changes once, despite faults and crashes')
const chainCrashes = chainTest('a cluster grows and shrinks despite a crash at any message or save')
const ioError = faultTest('an i/o error of any call loses nothing that was promised (sync)')
const diskFull = faultTest('a disk that stays full serves reads, and takes writes when there is room again (sync)')

const certificateTest = (name: string) => ({
  file: 'test/host/peer/peer-certificates.test.ts',
  name: `PeerTransport${name}`,
})

const heldShards = {
  file: 'test/storage/hold.test.ts',
  name: 'Store.hold(): what is copied while 1 shards go on recovers as they were (immediate disk)',
}

export const deliberateBugs: readonly DeliberateBug[] = [
  {
    what: 'builds a partition anew without telling readers that its structure changed',
    patches: [
      {
        of: 'HashIndex',
        from: '    Atomics.store(this.#partitions, header + 1, fresh)\n    Atomics.add(this.#partitions, header, 1)\n',
        to: '    Atomics.store(this.#partitions, header + 1, fresh)\n',
      },
    ],
    test: {
      file: 'test/storage/memory/resident-reader-threads.test.ts',
      name: 'ResidentReader finds existing keys while partitions are rebuilt, even with long delays',
    },
  },
  {
    what: 'keeps the reserve of the disk where it is needed',
    patches: [
      {
        of: 'DiskKeeper',
        from: '    this.#options.disk.remove(reservePath, (error) => {\n      if (error === undefined) this.#space.gaveUp()',
        to: "    this.#options.disk.remove('nothing', (error) => {\n      if (error === undefined) this.#space.gaveUp()",
      },
    ],
    test: {
      file: 'test/storage/space/disk-full-recovery.test.ts',
      name: '2 shards fill a disk of 4096 KiB with a reserve of 128: growth is refused, deletes go on, merges make room, writes are taken again',
    },
  },
  {
    what: 'acknowledges a write before the log has it',
    patches: [
      {
        of: 'Store',
        from: '        log.write()\n        this.#noteWritten()\n',
        to: '        this.#publish(this.staged.end)\n        log.write()\n        this.#noteWritten()\n',
      },
    ],
    test: diskFull,
  },
  {
    what: 'acknowledges a synced write before its sync',
    patches: [{ of: 'Store', from: 'if (sync || isFirstBehindTimes)', to: 'if (isFirstBehindTimes)' }],
    test: synced,
  },
  {
    what: 'publishes with a sync what was written after it began',
    patches: [
      {
        of: 'Store',
        from: '    const through = this.#written\n    let finished = false\n',
        to: '    let through = 0\n    let finished = false\n',
      },
      {
        of: 'Store',
        from: '      const isLate = finished\n',
        to: '      const isLate = finished\n      through = this.#written\n',
      },
    ],
    test: syncedLater,
  },
  {
    what: 'names two writes alike',
    patches: [
      {
        of: 'PartitionClocks',
        from: '    this.#counters[partition] = counter\n  }\n\n  /** The clock of',
        to: '  }\n\n  /** The clock of',
      },
    ],
    test: synced,
  },
  {
    what: 'counts the dots of its actor from 0 after a start',
    patches: [{ of: 'PartitionClocks', from: 'counters.get(actor) ?? 0\n', to: '0\n' }],
    test: synced,
  },
  {
    what: 'does not look at the writes of its own group when it applies one',
    patches: [
      {
        of: 'StagedRecords',
        from: 'for (let ordinal = this.#heads[hash & (buckets - 1)]!; ordinal >= this.published; )',
        to: 'for (let ordinal = -1; ordinal >= this.published; )',
      },
    ],
    test: {
      file: 'test/index.test.ts',
      name: 'Store.batch() applies operations and returns their results in order',
    },
  },
  {
    what: 'does not look at the checksum of a group',
    patches: [
      {
        of: 'isGroup',
        from: '  return i32[word + 1] === ((seal.crc32(u8, start + 8, start + groupBytes) ^ seal.low) | 0)\n}\n\nexport function groupSequence',
        to: '  return seal !== undefined\n}\n\nexport function groupSequence',
      },
    ],
    test: { file: 'test/storage/log/log-group.test.ts', name: 'LogGroup: any flipped bit in a group is detected' },
  },
  {
    what: 'takes groups for its own that were sealed without the secret of the log',
    patches: [
      {
        of: 'isGroup',
        from: 'if (i32[word] !== groupMagic || i32[word + 7] !== (seal.high | 0)) return false',
        to: 'if (i32[word] !== groupMagic) return false',
      },
      {
        of: 'isGroup',
        from: '  return i32[word + 1] === ((seal.crc32(u8, start + 8, start + groupBytes) ^ seal.low) | 0)\n}\n\nexport function groupSequence',
        to: '  return [seal.low, 0].some((low) => i32[word + 1] === ((seal.crc32(u8, start + 8, start + groupBytes) ^ low) | 0))\n}\n\nexport function groupSequence',
      },
    ],
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: values in which a client stored groups are only values',
    },
  },
  {
    what: 'writes a table of tombstones anew for ever, once nothing is below parts of it',
    patches: [
      {
        of: 'Tables',
        from: "isLast || reason === 'rewrite' ? tombstones : 0",
        to: 'isLast ? tombstones : 0',
      },
      // Without this patch it would still be rewritten, once an hour.
      {
        of: 'MergeSchedule',
        from: "const isInVain = merge.reason === 'rewrite' &&",
        to: 'const isInVain = bytes < 0 &&',
      },
    ],
    test: fullDisk('Merges on a full disk stop even if other programs use the space that they free'),
  },
  {
    what: 'does not look into memory for what is deleted when the disk is full',
    patches: [
      { of: 'Tables', from: 'deletions: looksIntoMemory ?', to: 'deletions: Number.isNaN(epochMs) ?' },
      {
        of: 'MergeSchedule',
        from: 'hiddenRecords = this.#looksIntoMemory ?',
        to: 'hiddenRecords = Number.isNaN(monotonicMs) ?',
      },
    ],
    test: fullDisk('Deletes make room on a full disk even if all tombstones fit into memory'),
  },
  {
    what: 'takes off tables what is deleted in memory, while a power cut may bring it back',
    patches: [
      {
        of: 'Tables',
        from: 'if (merged.counts.hidden === 0) return commit(merged)',
        to: 'if (merged.counts.hidden >= 0) return commit(merged)',
      },
    ],
    test: fullDisk('A merge that drops keys deleted in memory commits only once those deletes are synced'),
  },
  {
    what: 'takes off tables what is overwritten in memory, from under readers who have looked there before',
    patches: [
      {
        of: 'ResidentReader',
        from: 'slab >= 0 && (this.#arena.i32[slab]![this.#recordWord + 3]! & RecordFlag.tombstone) !== 0',
        to: 'slab >= 0',
      },
    ],
    test: {
      file: 'test/storage/tables/memory-deletions.test.ts',
      name: 'compact() drops exactly the keys that are deleted in memory',
    },
  },
  {
    what: 'flushes a segment that is being retired, and sweeps what was written there since',
    patches: [
      {
        of: 'CommitLog',
        from: 'this.#live.slice(this.#retiring ? 1 : 0,',
        to: 'this.#live.slice(0,',
      },
    ],
    test: {
      file: 'test/storage/tables/flush-beside-retirement.test.ts',
      name: 'Store: a flush that starts during a retirement leaves the retiring segment alone',
    },
  },
  {
    what: 'reads on behind a torn group at the end of the log',
    patches: [
      {
        of: 'Recovery',
        from: '    if (!isBefore(position, this.#synced)) {\n      this.#droppedBytes',
        to: '    if (!isBefore(position, this.#synced) && this.#nextGroup(loaded, position.bytes + 4, loaded.sequence) < 0) {\n      this.#droppedBytes',
      },
      {
        of: 'Recovery',
        from: '    if (!this.#options.salvage) throw this.#corrupt(loaded.path, position.bytes)\n',
        to: '',
      },
    ],
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: damaged sectors are reported or end the log, and never create records',
    },
  },
  {
    what: 'takes damage of what was synced for a torn tail',
    patches: [
      {
        of: 'Recovery',
        from: '    if (!isBefore(position, this.#synced)) {\n      this.#droppedBytes',
        to: '    if (position.bytes >= 0) {\n      this.#droppedBytes',
      },
    ],
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: salvage skips only the damaged group if it was synced, and reports it',
    },
  },
  {
    what: 'takes an error of fsync for a success',
    patches: [
      {
        of: 'CommitLog',
        from: '        if (error !== undefined) failed = this.#fail(error)\n        if (--left > 0) return\n',
        to: '        if (--left > 0) return\n',
      },
    ],
    test: ioError,
  },
  {
    what: 'tries a failed fsync again on a new descriptor',
    patches: [
      {
        of: 'CommitLog',
        from: '      segment.file!.sync((error) => {\n        if (error !== undefined) failed',
        to: '      syncTwice(this.#options.disk, segment, (error) => {\n        if (error !== undefined) failed',
      },
      {
        of: 'CommitLog',
        from: 'export class CommitLog {\n',
        to:
          'function syncTwice(disk: Disk, segment: LiveSegment, done: (error: SunwiseError | undefined) => void): void {\n' +
          '  segment.file!.sync((error) => {\n' +
          '    if (error === undefined) return done(undefined)\n' +
          '    segment.file = disk.openNow(segment.file!.path)\n' +
          '    segment.file.sync(done)\n' +
          '  })\n' +
          '}\n\n' +
          'export class CommitLog {\n',
      },
    ],
    test: ioError,
  },
  {
    what: 'says of a write whose sync failed that it changed nothing',
    patches: [
      { of: 'Store', from: "{ outcome: 'unknown', cause: error.cause", to: "{ outcome: 'none', cause: error.cause" },
    ],
    test: ioError,
  },
  {
    what: 'retires a segment whose records are copied, but not on stable storage',
    patches: [
      {
        of: 'Recycler',
        from: '    if (synced >= this.#retireAfter) this.#retire()\n',
        to: '    if (synced >= -1) this.#retire()\n',
      },
    ],
    test: retirement('with a record that is still live'),
  },
  {
    what: 'retires a segment whose records were overwritten, but not on stable storage',
    patches: [
      {
        of: 'Recycler',
        from: '    if (synced >= this.#retireAfter) this.#retire()\n',
        to: '    if (Math.max(synced, this.#store.staged.published) >= this.#retireAfter) this.#retire()\n',
      },
    ],
    test: retirement('all of whose records were overwritten'),
  },
  {
    what: 'takes a mark under the torn first group of the next segment for damage',
    patches: [
      {
        of: 'Recovery',
        from: 'endsInMark(i32, start) ? Number.POSITIVE_INFINITY : groupSequence(i32, start)',
        to: 'groupSequence(i32, start)',
      },
    ],
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'Store: a log opens after a power cut tears the first groups in a reused segment file',
    },
  },
  {
    what: 'takes rotten copies for a torn tail, though what they were copied from was retired for them',
    patches: [{ of: 'Recovery', from: '        this.#note(retiredSynced(i32, start))\n', to: '' }],
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'Store: detects lost copies of live records by the mark of their retired segment',
    },
  },
  {
    what: 'waits for copies for which a start with less memory has left no room',
    patches: [
      {
        of: 'Flusher',
        from: 'if (!this.#store.index.hasRoom() || log.segmentsUsed >= allowed) return true',
        to: 'if (!this.#store.index.hasRoom()) return true',
      },
    ],
    test: {
      file: 'test/storage/log/log-succession.test.ts',
      name: 'Store: accepts writes after a restart with less memory and a mostly dead log',
    },
  },
  {
    what: 'retires the last segment whose head says which dots were given out',
    patches: [
      { of: 'Store', from: '    if (log.hasSuccessor) return true\n', to: '    if (!log.hasSuccessor) return true\n' },
    ],
    test: {
      file: 'test/storage/log/log-succession.test.ts',
      name: 'Store: flushing the whole log after a start keeps dot counters through a power cut',
    },
  },
  {
    what: 'writes tables anew for what has expired, though other replicas want it still',
    patches: [
      {
        of: 'Picking',
        from: 'this.#state.resting?.has(row.tableId) !== true',
        to: 'this.#state.resting !== undefined',
      },
    ],
    test: {
      file: 'test/sim/ring/expired-tables.test.ts',
      name: 'Ring: while a replica is down, tables with expired data are not rewritten repeatedly',
    },
  },
  {
    what: 'writes over the last mark of a log of which all was retired, before anything newer is on stable storage',
    patches: [
      {
        of: 'CommitLog',
        from: 'this.#syncedSequence <= retired.sequence',
        to: 'this.#syncedSequence < 0',
      },
    ],
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'CommitLog: the last retirement mark stays until newer data is synced',
    },
  },
  {
    what: 'forgets where a clean stop ended the log',
    patches: [
      {
        of: 'Recovery',
        from: '    if (options.syncedEnd !== undefined) this.#synced = options.syncedEnd\n',
        to: '',
      },
    ],
    test: {
      file: 'test/host/clean-stop.test.ts',
      name: 'A log whose newest segment is gone is refused after a clean stop; salvage keeps the rest',
    },
  },
  {
    what: 'drops tombstones while an older segment still has what they deleted',
    patches: [
      { of: 'CommitLog', from: '    const first = this.#live[0]\n', to: '    const first = this.#live[1]\n' },
      { of: 'CommitLog', from: '    const live = this.#live[0]!\n', to: '    const live = this.#live[1]!\n' },
      { of: 'CommitLog', from: '        this.#live.shift()\n', to: '        this.#live.splice(1, 1)\n' },
    ],
    test: synced,
  },
  {
    what: 'starts without syncing what it read from the log',
    patches: [
      {
        of: 'Recovery',
        from: '    for (const loaded of files) loaded.file.sync(finish)\n',
        to: '    for (const _ of files) finish(undefined)\n',
      },
    ],
    test: anyDurability,
  },
  {
    what: 'keeps its actor after unsynced writes may have been lost',
    patches: [
      {
        of: 'loadActor',
        from: '  if (isSame && !record.isUnsynced && !salvage) return { ...present }\n',
        to: '  if (isSame && !salvage) return { ...present }\n',
      },
    ],
    test: {
      file: 'test/process/incarnation.test.ts',
      name: 'Node: after a life of os, then kill, its actor is new',
    },
  },
  {
    what: 'leaves the end of a ring without padding',
    patches: [
      {
        of: 'RingProducer',
        from: '    if (paddingBytes > 0) this.#writeFrameHeader(this.#write, FrameKind.padding, paddingBytes - frameHeaderBytes)\n',
        to: '',
      },
    ],
    test: {
      file: 'test/base/ring-buffer.test.ts',
      name: 'A ring behaves as a queue for any run of reservations, publications, drains, throws and sleeps',
    },
  },
  {
    what: 'answers a thread that began anew what its earlier run asked',
    patches: [
      {
        of: 'ThreadLinks',
        from: 'this.#peers[thread]?.caller === caller ?',
        to: 'this.#peers[thread] !== undefined ?',
      },
    ],
    test: {
      file: 'test/host/threads/thread-links.test.ts',
      name: 'ThreadLinks drops replies to a peer that has restarted',
    },
  },
  {
    what: 'calls a shard up whose thread is gone',
    patches: [
      {
        of: 'ThreadLinks',
        from: 'return this.#peers[threadOfShard(shard)] !== undefined && this.#isShardUp(shard)',
        to: 'return this.#isShardUp(shard)',
      },
    ],
    test: {
      file: 'test/host/threads/thread-links-door.test.ts',
      name: 'ThreadLinks: a shard that is down takes nothing, and its successor nothing that was meant for it',
    },
  },
  {
    what: 'writes whatever If-Match says',
    patches: [
      {
        of: 'Shard',
        from: '    if ((flags & CommandFlag.ifMatch) === 0) return true\n',
        to: '    if (flags >= 0) return true\n',
      },
    ],
    test: synced,
  },
  {
    what: 'replaces what a context has not seen',
    patches: [
      {
        of: 'Shard',
        from: '    let next = update(set, context, version, dot)\n',
        to: '    let next = update(set, context === undefined ? undefined : set.vector, version)\n',
      },
    ],
    test: synced,
  },
  {
    what: 'believes a context that it did not give out for the key',
    patches: [
      {
        of: 'decodeContext',
        from: "  if (((u32At(bytes, macAt) ^ siphash.low) | (u32At(bytes, macAt + 4) ^ siphash.high)) !== 0) return 'code'\n",
        to: '',
      },
    ],
    test: {
      file: 'test/versions/context.test.ts',
      name: 'decodeContext() refuses the token of another key, bucket, partition or cluster',
    },
  },
  {
    what: 'does not look at the checksum of a row of the catalog',
    patches: [
      {
        of: 'HostCatalog',
        from: ' || row.readUInt32LE(0) !== checksumOf(key, value)) {',
        to: ') {',
      },
    ],
    test: {
      file: 'test/host/os/catalog.test.ts',
      name: 'HostCatalog: a corrupt row is CATALOG_CORRUPT, never a wrong value',
    },
  },
  {
    what: 'merges what tables hold outside of their runs',
    patches: [
      {
        of: 'compact',
        from: 'const range = { firstPartition, endPartition, portionBytes, pace }',
        to: 'const range = { firstPartition: 0 * firstPartition, endPartition: 1024 + 0 * endPartition, portionBytes, pace }',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'shows the oldest record of a key after a merge',
    patches: [
      {
        of: 'Merge',
        from: 'this.#age.get(a)! < this.#age.get(b)!',
        to: 'this.#age.get(a)! > this.#age.get(b)!',
      },
    ],
    test: {
      file: 'test/storage/tables/merge.test.ts',
      name: 'Merge: gives the same result as merging whole version sets',
    },
  },
  {
    what: 'drops tombstones in merges that leave older runs alone',
    patches: [
      {
        of: 'Tables',
        from: 'dropsTombstones: compaction.isLast,',
        to: 'dropsTombstones: true,',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'drops tombstones when it flushes',
    patches: [
      {
        of: 'Tables',
        from: 'dropsTombstones: this.#rows.rows.length === 0,',
        to: 'dropsTombstones: true,',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'recycles tombstones away whose keys tables hold',
    patches: [
      {
        of: 'Recycler',
        from: '(isDead && !store.mayBeInTables(partition, bucketId, u8, keyStart, keyBytes))',
        to: 'isDead',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'flushes without what took the place of dead records being synced',
    patches: [
      {
        of: 'Flusher',
        from: 'if (isBefore(log.syncedEnd, this.#syncTarget) && log.hasUnsynced) {',
        to: 'if (isBefore(log.syncedEnd, this.#syncTarget) && log.hasUnsynced && log.failure !== undefined) {',
      },
    ],
    test: beyondMemoryOfAll,
  },
  {
    what: 'takes a key that memory does not have for deleted',
    patches: [
      {
        of: 'Shard',
        from: '(old === 0 ? !this.store.mayBeInTables(partition, bucketId, u8, keyStart, keyBytes) : this.#isTombstone(old))',
        to: '(old === 0 || this.#isTombstone(old))',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'judges preconditions and contexts by memory alone',
    patches: [
      {
        of: 'Shard',
        from: 'if (old === 0 && flags !== 0 && this.store.tables !== undefined) {',
        to: 'if (old === 0 && flags !== 0 && this.store.tables !== undefined && keyBytes === 0) {',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'commits a table that is not on stable storage',
    patches: [{ of: 'TableWriter', from: '    file.syncNow()\n', to: '' }],
    test: beyondMemory,
  },
  {
    what: 'commits a table whose name is not on stable storage',
    patches: [
      {
        of: 'flush',
        from: '    disk.syncDirectoryNow(input.directory)\n    return { table',
        to: '    return { table',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'keeps index entries of segments that it gives away',
    patches: [
      {
        of: 'HashIndex',
        from: '        this.#remove(partition, view[word - 7]!, view, word)\n',
        to: '',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'closes tables that other threads still read',
    patches: [
      {
        of: 'TableView',
        from: '(oldest !== 0 && ((oldest - version) | 0) < 0)) return true',
        to: '(oldest !== 0 && ((oldest - version) | 0) < -1000000)) return true',
      },
    ],
    test: {
      file: 'test/storage/tables/table-view.test.ts',
      name: 'TableFinder on other threads finds every key while tables are replaced',
    },
  },
  {
    what: 'copies a record out of a cache into no room',
    patches: [
      {
        of: 'TableFinder',
        from: '    this.#room(bytes)\n    copyWords(cache.i32',
        to: '    copyWords(cache.i32',
      },
    ],
    test: {
      file: 'test/storage/tables/table-view.test.ts',
      name: 'TableFinder: a new finder reads intact records from caches that another finder filled',
    },
  },
  {
    what: 'believes what it read of a cached piece that was displaced meanwhile',
    patches: [
      {
        of: 'FrameCache',
        from: 'return Atomics.add(this.#sets, this.#stampWord, 0) === this.#stamp',
        to: 'return this.#stamp !== 0',
      },
    ],
    test: {
      file: 'test/storage/memory/frame-cache.test.ts',
      name: 'FrameCache never returns torn or wrong pieces to concurrent threads',
    },
  },
  {
    what: 'lets a write overtake a read of the same key that waits for the disk',
    patches: [
      {
        of: 'WaitingCommands',
        from: 'if (cold !== undefined && cold !== this.#resuming) {',
        to: 'if (cold !== undefined && cold !== this.#resuming && u8[start] === FrameKind.get) {',
      },
    ],
    test: coldKeys,
  },
  {
    what: 'lets a flush that is due stop a recycling pass that it waits for itself',
    patches: [
      {
        of: 'Store',
        from: '        if (!this.#flusher.isResting || this.#flusher.isDue) return\n      }\n',
        to: '      }\n      if (!this.#flusher.isResting || this.#flusher.isDue) return\n',
      },
    ],
    test: coldKeys,
  },
  {
    what: 'refuses a log that was retired to its end',
    patches: [
      {
        of: 'Recovery',
        from: '      this.#isRetired(this.#synced.sequence) ||\n',
        to: '',
      },
    ],
    test: {
      file: 'test/storage/store-retirement.test.ts',
      name: 'Store: the segment of the last clean stop may be retired, but not missing',
    },
  },
  {
    what: 'misses what a file held before the segment that took it was torn',
    patches: [
      {
        of: 'Recovery',
        from: '      if (this.#isTaken(loaded)) continue\n',
        to: '',
      },
    ],
    test: {
      file: 'test/storage/log/log-recovery.test.ts',
      name: 'Log recovery: a torn first group is ignored if all older segments were retired',
    },
  },
  {
    what: 'retires a segment before the catalog has its table',
    patches: [
      {
        of: 'Flusher',
        from: "    this.#phase = 'committing'\n",
        to: "    this.#phase = 'committing'\n    log.retireOldest(() => {})\n",
      },
    ],
    test: tableFaults('the end of the process at any commit of the catalog loses nothing'),
  },
  {
    what: 'shows tables to readers before the catalog has them',
    patches: [
      {
        of: 'Tables',
        from: '    this.#options.commit(edits, unnamed, (error, orphans) => {\n',
        to: '    this.#rows = after\n    this.#publish()\n    this.#options.commit(edits, unnamed, (error, orphans) => {\n',
      },
    ],
    test: tableFaults('ENOSPC of any commit of the catalog loses nothing'),
  },
  {
    what: 'removes the files of a commit that failed, though the catalog may name them',
    patches: [
      {
        of: 'Tables',
        from: "if (error.code === 'DISK_FULL' || error.code === 'OVERLOADED') {",
        to: 'if (error !== undefined) {',
      },
    ],
    test: tableFaults('EIO of any commit of the catalog loses nothing'),
  },
  {
    what: 'leaves the files of flushes and compactions that were cut short',
    patches: [
      {
        of: 'strayFiles',
        from: "name.endsWith('.sst') && !named.has(name)",
        to: "name.endsWith('.gone') && !named.has(name)",
      },
    ],
    test: tableFaults('the end of the process at any call of the disk loses nothing'),
  },
  {
    what: 'leaves the oldest run out of a compaction',
    patches: [
      {
        of: 'compact',
        from: 'const inputs = input.runs.map(',
        to: 'const inputs = input.runs.slice(0, Math.max(1, input.runs.length - 1)).map(',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'lets values expire early in merges',
    patches: [
      {
        of: 'Merge',
        from: 'const after = expire(set, nowMs, graceMs)',
        to: 'const after = expire(set, nowMs + 50_000, 0 * graceMs)',
      },
      {
        of: 'Merge',
        from: 'return simpleExpiry(u8, i32, at) + this.#options.graceMs <= this.#options.nowMs',
        to: 'return simpleExpiry(u8, i32, at) <= this.#options.nowMs + 50_000',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'says that one segment more than the table holds was flushed',
    patches: [
      {
        of: 'Tables',
        from: '[flushedEdit(this.#shard, through)], finish)',
        to: '[flushedEdit(this.#shard, through + 1)], finish)',
      },
    ],
    test: tableFaults('the end of the process at any commit of the catalog loses nothing'),
  },
  {
    what: 'leaves some keys out of the filters of tables',
    patches: [
      {
        of: 'TableWriter',
        from: '      addToFilter(words, filter,',
        to: '      if (key % 64 !== 5) addToFilter(words, filter,',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'does not look at the checksum of a block of a table',
    patches: [
      {
        of: 'isBlock',
        from: 'i32[word]! >>> 0 === crc32(u8, start + 4, start + bytes)',
        to: 'crc32 !== undefined',
      },
    ],
    test: {
      file: 'test/storage/tables/sstable.test.ts',
      name: 'SSTable: every flipped bit in a small table is detected',
    },
  },
  {
    what: 'merges what another merge is at',
    patches: [
      {
        of: 'MergeSchedule',
        from: 'const held = [...this.#underWay, ...this',
        to: 'const held = [...this',
      },
    ],
    test: beyondMemory,
  },
  {
    what: 'goes on under the actor of the directory that it is a backup of',
    patches: [
      {
        of: 'isOwnRow',
        from: "return ['identity', 'log', 'bucketId'].includes(key)",
        to: "return ['identity', 'log', 'bucketId', 'actor'].includes(key)",
      },
      {
        of: 'loadActor',
        from:
          '    present !== undefined &&\n' +
          '    present.device === place.device &&\n' +
          '    present.inode === place.inode &&\n' +
          '    present.catalogInode === place.catalogInode &&\n' +
          '    present.catalogBornMs === place.catalogBornMs\n',
        to: '    present !== undefined\n',
      },
    ],
    test: {
      file: 'test/host/backup/backup.test.ts',
      name: 'Store.backup() contains every write acknowledged before it, despite concurrent writes',
    },
  },
  {
    what: 'removes tables that a backup copies',
    patches: [{ of: 'Tables', from: 'if (this.#isHeld) {', to: 'if (this.#isHeld && path === "") {' }],
    test: heldShards,
  },
  {
    what: 'uses segments again that a backup copies',
    patches: [
      {
        of: 'CommitLog',
        from: 'if (this.#isHeld) {',
        to: 'if (this.#isHeld && this.#retiring !== true) {',
      },
    ],
    test: heldShards,
  },
  {
    what: 'answers a vote before it is durable',
    patches: [
      {
        of: 'ChainVoter',
        from: '      answer(reply)\n    })',
        to: '    })\n    answer(reply)',
      },
    ],
    test: chainLives,
  },
  {
    what: 'answers a vote that is asked for again while it is being stored',
    patches: [
      {
        of: 'ChainVoter',
        from: "if (reply.type === 'refused' || state === this.#durable)",
        to: "if (reply.type === 'refused' || state === this.#state)",
      },
    ],
    test: chainLives,
  },
  {
    what: 'forgets its vote in a restart',
    patches: [
      {
        of: 'Chain',
        from: 'topology.epoch + 1, remembered === undefined ? undefined : vote)',
        to: 'topology.epoch + 1, undefined)',
      },
    ],
    test: chainCrashes,
  },
  {
    what: 'has an epoch decided by the voters that it names itself',
    patches: [
      {
        of: 'Proposals',
        from: 'new Proposer(this.#options.acceptor(), before.voters,',
        to: 'new Proposer(this.#options.acceptor(), decodeTopology(value)!.voters,',
      },
      {
        of: 'Proposals',
        from: 'this.#options.ask(epoch, before.voters, request)',
        to: 'this.#options.ask(epoch, decodeTopology(value)!.voters, request)',
      },
      {
        of: 'Chain',
        from: ' || !topology.voters.includes(nodeId)) return',
        to: ') return',
      },
    ],
    test: chainCrashes,
  },
  {
    what: 'uses a ballot again after a restart',
    patches: [
      {
        of: 'Chain',
        from: "counter: stored.ballot === undefined ? 0 : rowOf('ballot', decodeCounter(stored.ballot)),",
        to: 'counter: 0,',
      },
    ],
    test: chainLives,
  },
  {
    what: 'makes a change again that is in the chain already',
    patches: [
      {
        of: 'Proposals',
        from: 'if (topology.changes.includes(pending.change)) return',
        to: 'if (topology.epoch < 0) return',
      },
    ],
    test: chainLives,
  },
  {
    what: 'goes by an epoch before it is stored',
    patches: [
      {
        of: 'Chain',
        from: '    this.#options.store.save({ topology: bytes }, (error) => {\n',
        to: '    this.#become(topology, bytes)\n    this.#options.store.save({ topology: bytes }, (error) => {\n',
      },
    ],
    test: chainLives,
  },
  {
    what: 'skips a stage of a move',
    patches: [
      {
        of: 'advanceMoves',
        from: 'stages[stages.indexOf(stage) + 1]!',
        to: "stages[stages.indexOf(stage) + (stage === 'streaming' ? 2 : 1)]!",
      },
    ],
    test: chainCrashes,
  },
  {
    what: 'takes back moves whose new replicas are read already',
    patches: [
      {
        of: 'changedFrom',
        from: 'return isTakenBack && canBeTakenBack(stageOfMoves(topology)) ?',
        to: 'return isTakenBack ?',
      },
    ],
    test: {
      file: 'test/cluster/topology/change-plan.test.ts',
      name: 'Taking back: a reverted join or leave restores the members and aborts unread moves',
    },
  },
  {
    what: 'makes a plan of changes that nobody has looked at',
    patches: [{ of: 'commitStaged', from: ' && seen !== digestOfStaged(topology))', to: ' && seen.length === 0)' }],
    test: {
      file: 'test/cluster/topology/change-plan.test.ts',
      name: 'Staging: a commit fails if the plan has changed since it was shown',
    },
  },
  {
    what: 'goes on from whatever stage a move is at',
    patches: [{ of: 'advanceMoves', from: ' || stage !== step.from)', to: ')' }],
    test: {
      file: 'test/cluster/topology/transitions.test.ts',
      name: 'Topology: a step for another batch or stage is refused',
    },
  },
  {
    what: 'counts acknowledgements in the old replicas alone while a partition moves',
    patches: [
      {
        of: 'ackGroups',
        from: 'isSameSet(old, added) ? [old] : [old, added]',
        to: 'isSameSet(old, added) ? [added] : [old]',
      },
    ],
    test: {
      file: 'test/cluster/topology/replica-sets.test.ts',
      name: 'Fences: if a request is accepted, read and write majorities overlap',
    },
    foundBySeed: 1_000_016,
  },
  {
    what: 'takes requests of whoever is two stages of a move behind',
    patches: [
      {
        of: 'atStage',
        from: 'since: epoch, fence: partition.since',
        to: 'since: epoch, fence: partition.fence',
      },
    ],
    test: {
      file: 'test/cluster/topology/replica-sets.test.ts',
      name: 'Fences: a replica accepts requests only from its own and adjacent stages',
    },
  },
  {
    what: 'begins a merge again and again whose result is too large for a table',
    patches: [
      {
        of: 'MergeSchedule',
        from: 'this.#overLimit.push({ merge, againAtMs: monotonicMs + overLimitRestMs })',
        to: 'void merge',
      },
    ],
    test: {
      file: 'test/storage/tables/table-limit.test.ts',
      name: 'Tables: a merge over the table size limit is reported once and retried a day later',
    },
  },
  {
    what: 'gives the buffer of a block back while a command still needs it',
    patches: [
      {
        of: 'WaitingCommands',
        from: 'if (this.#mustLoadMore) this.#load(cold)',
        to: 'if (this.#mustLoadMore) this.#store.tables!.takeBack(cold.given), this.#load(cold)',
      },
    ],
    test: {
      file: 'test/shard/cold-keys.test.ts',
      name: 'Shard: keeps a table block while a command needs it, then reuses its buffer',
    },
  },
  {
    what: 'keeps the buffers of blocks that nobody looks at any more',
    patches: [{ of: 'WaitingCommands', from: 'this.#store.tables!.takeBack(cold.given)', to: 'void cold.given' }],
    test: {
      file: 'test/shard/cold-keys.test.ts',
      name: 'Shard: keeps a table block while a command needs it, then reuses its buffer',
    },
  },
  {
    what: 'does not tell the order of a partition of new keys',
    patches: [{ of: 'HashIndex', from: '    this.added?.(partition, hash, address)\n', to: '' }],
    test: largeLists('Lists: each turn visits a bounded number of records, even for a hash tag with many keys'),
  },
  {
    what: 'takes for the whole of a partition what one leaf of its order has',
    patches: [
      {
        of: 'KeyLister',
        from: 'if (isEnough || leaf + 1 === order.leaves) return { records, visits, through: last.key }',
        to: 'if (isEnough || leaf + 1 === order.leaves) break',
      },
    ],
    test: largeLists('Lists of large hash tags miss no key and invent none while keys are written and deleted'),
  },
  {
    what: 'looks through all of a large partition for each page',
    patches: [
      {
        of: 'KeyOrders',
        from: 'return this.#index.entriesOf(partition) > passEntriesMax',
        to: 'return this.#index.entriesOf(partition) > 1e9 * passEntriesMax',
      },
    ],
    test: largeLists('Lists: each turn visits a bounded number of records, even for a hash tag with many keys'),
  },
  {
    what: 'does not count for a list what it looked at in memory',
    patches: [{ of: 'mergePage', from: 'let { visits } = resident', to: 'let visits = 0' }],
    test: largeLists('Lists with a prefix that matches no key visit a bounded number of records per turn'),
  },
  {
    what: 'goes on with a list behind what a slow disk did not give',
    patches: [
      {
        of: 'mergePage',
        from: 'if (reads?.isCut === true) return last',
        to: 'if (false as boolean) return last',
      },
    ],
    test: largeLists('Lists are complete when some disk reads are slow'),
  },
  {
    what: 'waits for a slow disk where what was fetched for a list ends',
    patches: [
      {
        of: 'PageReads',
        from: 'if (isUnreadable || this.#pace === undefined || this.#pace.mayWait()) return end',
        to: 'if (isUnreadable || this.#fetched.size > 0 || this.#pace === undefined || this.#pace.mayWait()) return end',
      },
    ],
    test: largeLists('Lists do not block on reads of a slow disk'),
  },
  {
    what: 'forgets the hashes of keys that find no room in a leaf',
    patches: [
      {
        of: 'KeyOrder',
        from: 'for (let entry = middle; entry < kept.length; entry++)',
        to: 'for (let entry = middle + 1; entry < kept.length; entry++)',
      },
    ],
    test: {
      file: 'test/storage/memory/key-order.test.ts',
      name: 'KeyOrder lists all keys in order while keys are added, moved and removed',
    },
  },
  {
    what: 'takes a large piece for cached where its first frame is',
    patches: [
      {
        of: 'FrameCache',
        from: '      if (!isThere) return false\n',
        to: '      if (!isThere && frame === 0) return false\n',
      },
    ],
    test: {
      file: 'test/storage/memory/frame-cache.test.ts',
      name: 'FrameCache stores pieces larger than a frame completely or not at all',
    },
  },
  {
    what: 'takes the certificate of one node as that of another',
    patches: [
      {
        of: 'isCertificateFor',
        from: 'return nodes.length === 0 || ',
        to: 'return nodes.length >= 0 || ',
      },
    ],
    test: certificateTest(': a node with the certificate of another node is refused in both directions'),
  },
  {
    what: 'sends who is alive behind all that waits for a peer',
    patches: [
      {
        of: 'PeerTransport',
        from: 'return links.light.send(bytes)',
        to: 'return links.bulk.send(bytes)',
      },
    ],
    test: {
      file: 'test/host/peer/peer-liveness.test.ts',
      name: 'PeerTransport with certificates: who is alive is heard past all that waits to be sent',
    },
  },
  {
    what: 'joins the cluster of whoever says that it is welcome',
    patches: [
      {
        of: 'Admission',
        from: '    if (!equalBytes(nonce, 0, this.#nonce, 0, nonceBytes)) return undefined\n',
        to: '',
      },
    ],
    test: {
      file: 'test/cluster/membership/admission.test.ts',
      name: 'Admission asks all seeds repeatedly, and accepts the first welcome with its nonce',
    },
  },
  {
    what: 'asks voters where they were when the epoch was decided',
    patches: [
      {
        of: 'Chain',
        from: 'return this.#options.addressOf?.(nodeId) ?? address',
        to: 'return nodeId === noId ? nodeId : address',
      },
    ],
    test: chainTest('messages go to the current addresses of members that have moved'),
  },
  {
    what: 'repeats a write of a client whose outcome is unknown',
    patches: [
      {
        of: 'HttpSender',
        from: "const mayRepeat = call.isRead || call.isRepeatable === true || error.outcome === 'none'",
        to: 'const mayRepeat = true',
      },
    ],
    test: clientTest('Client never repeats a write whose outcome is unknown'),
  },
  {
    what: 'tells a client that nothing was written where its connection broke behind a write',
    patches: [
      {
        of: 'Endpoint',
        from: "call.isRead || !isConnected ? 'none' : 'unknown'",
        to: "'none'",
      },
    ],
    test: clientTest('Client.update() does not retry a write whose outcome is unknown'),
  },
  {
    what: 'calls a repeated write unwritten because its precondition fails the second time',
    patches: [
      {
        of: 'HttpSender',
        from: "throw isUnsure && error.outcome === 'none' ? unsure(error) : error",
        to: 'throw error',
      },
    ],
    test: clientTest('Client retries a write with an etag precondition, and reports a failed retry as unknown'),
  },
  {
    what: 'repeats operations of a batch of a client that may have been applied',
    patches: [
      {
        of: 'mayRepeat',
        from: "return retryable && (operation.op === 'get' || outcome === 'none')",
        to: "return retryable || (operation.op === 'get' && outcome === 'none')",
      },
    ],
    test: clientTest('Operations of a batch fail individually, and only retryable ones are retried'),
  },
  {
    what: 'updates a key without looking whether others have written meanwhile',
    patches: [
      {
        of: 'Updates',
        from: '{ ifMatch: found.etag! }',
        to: '{}',
      },
    ],
    test: clientTest('Client.update() retries after conflicting writes until its deadline'),
  },
]
