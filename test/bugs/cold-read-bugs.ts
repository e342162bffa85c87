/** Deliberate bugs in reads that are confirmed by dot bounds: one for each condition of the rule. */
import type { Bug } from './bug.ts'

type Row = readonly [name: string, file: string, find: string, replace: string]

const bounds = 'model/versions/dot-bounds.ts'
const reader = 'engine/storage/shard-reader.ts'
const finder = 'engine/storage/tables/reads/table-finder.ts'
const versions = 'engine/storage/record-versions.ts'
const shared = 'engine/storage/partitions/shared-dots.ts'
const partitions = 'engine/storage/partitions/shard-partitions.ts'
const threadReads = 'cluster/replica/thread-reads.ts'
const keyReads = 'buckets/router/key-reads.ts'

const byTest: Record<string, readonly Row[]> = {
  'replicas of which one has missed a write never agree': [
    [
      'confirms a key in memory by the dots of tables',
      reader,
      'noWords) === ReadResult.absent',
      'noWords) !== ReadResult.special',
    ],
    ['confirms a record whose reader has not seen the tables', bounds, '&& hasSeen(read, unread)', ''],
    ['confirms a record that the peer has not seen', bounds, '&& hasSeen(unread, read)', ''],
    [
      'counts stable dots as seen',
      shared,
      'dotSet.addBasesTo(',
      'for (const { actor, counter } of this.#source.stableOf(partition)) for (let at = 1; at <= counter; at++) dotSet.add(actor, at); $&',
    ],
  ],
  'a late request gets no value confirmed whose tombstone was purged': [
    ['leaves stable dots out of the bounds', shared, 'this.#include(this.#source.stableOf(partition))', ''],
    ['leaves the dots from before a restart out of the bounds', shared, '.fill(undefined)', '.fill([])'],
    [
      'leaves the dots of another dot set out of the bounds',
      partitions,
      'present.join(dotSet) this.sharedDots.onDotSet',
      'present.join(dotSet); this.sharedDots.publish',
    ],
  ],
  'a replica withdraws its dots as soon as it finds a damaged table': [
    ['keeps its dot bounds after a loss', partitions, 'true) this.sharedDots.onDotSet(partition)', 'true)'],
  ],
  'after a move, the new replica confirms by dots and the old one does not': [
    [
      'keeps the dot bounds of a dropped partition',
      partitions,
      'if (dotSet !== undefined) this.#untrack',
      'if (dotSet !== undefined) this.dotSets.untrack',
    ],
  ],
  'the dots of a load count only once its table is there': [
    ['publishes the dots of a load before its table', shared, 'this.#source.isAhead(partition)', 'false'],
  ],
  'records that differ only by an expiry never agree': [
    ['compares tombstones by dots', versions, 'flagsAt(u8, at) & RecordFlag.tombstone', 'false'],
    ['ignores the mark of a record in a table', finder, 'metaMayContain(i32, base, hash.low, markOf(hash))', 'false'],
    ['gives bounds for a record that its dots do not identify', reader, '|| !isKnownByDots(u8, i32, 0)', ''],
  ],
  'records that differ only by a longer vector never agree': [
    ['compares altered records by dots', versions, '!isAlteredRecord(u8, at)', 'true'],
  ],
  'records that differ only by a removed sibling never agree': [
    ['compares siblings by dots', versions, 'versions.typeCode !== mergingCode || versions.expiresAtMs !== 0', 'false'],
  ],
  'a reader sees a write that arrives while its block loads': [
    ['gives new bounds to the old record of a loaded block', reader, 'seesLaterWrites ||', ''],
  ],
  'bounds do not count if the shard changes while a thread takes them': [
    [
      'takes its dots after it has read the record',
      threadReads,
      'if (bytes > 0) reader.endBounds',
      "if (wanted === 'bounds') reader.beginBounds(bounds, partition); $&",
    ],
    ['gives bounds although the tables have changed', reader, 'tables.version === viewVersion &&', ''],
    ['confirms by dots that have changed', reader, '&& this.#dots.isCurrent(partition, this.#dotsVersion)', ''],
    [
      'sends dots that have changed with a record',
      reader,
      '!this.#dots.isCurrent(partition, this.#dotsVersion) ||',
      '',
    ],
  ],
  'a coordinator that is not a replica asks again if the bounds disagree': [
    [
      'accepts any bounds instead of a digest',
      'cluster/coordinator/record-comparison.ts',
      '!boundsAgree(',
      'false && $&',
    ],
  ],
  'without exchanges, the dots of tables alone keep different records apart': [
    ['leaves the dots of tables out of the bounds', finder, 'includeTableDots(bounds, i32, base, partition)', ''],
  ],
  'a quorum read of available keys reads 1 of the disks': [
    ['confirms a read of all replicas by dots', keyReads, "|| level === 'all'", ''],
  ],
  'a slow or hung disk of the serving node fails no read of available keys': [
    ['waits for its own disk until the deadline', keyReads, 'replicasInWord(this.mapWord) > 1', 'false'],
  ],
}

export const bugs: readonly Bug[] = Object.entries(byTest).flatMap(([title, rows]) =>
  rows.map(([name, file, find, replace]) => ({
    name,
    patch: { file: `src/${file}`, find, replace },
    test: { file: 'test/sim/cluster/requests/cold-reads.test.ts', name: `Cold reads: ${title}` },
  })),
)
