/** Says where the binary formats are. Codecs and stored directories need no entry. */

/** The tables whose numbers are stored or sent. No vector would show that one has got another entry. */
export const codeTables: Readonly<Record<string, readonly string[]>> = {
  'src/cli/backup/backup-format.ts': ['FrameKind'],
  'src/frames/frame.ts': ['FrameKind'],
  'src/frames/request-frame.ts': ['RequestFlag'],
  'src/frames/response-frame.ts': ['ResponseFlag'],
  'src/notifications/notification-messages.ts': ['types', 'ItemKind'],
  'src/redis/command-sequence.ts': ['Flag'],
  'src/replication/replica/peer-network.ts': ['Channel'],
  'src/shard/list-codec.ts': ['ListFlag'],
  'src/storage/log/log-control.ts': ['ControlKind'],
  'src/storage/record.ts': ['RecordFlag', 'SetFlag'],
  'src/storage/tables/format/sstable.ts': ['MetaWord'],
  'src/threads/envelope-format.ts': ['EnvelopeType'],
  'src/transport/frame.ts': ['FrameType'],
  'src/versions/content-types.ts': ['ContentTypes'],
  'src/versions/context.ts': ['Flag'],
  'src/versions/merging/edit.ts': ['editRefusals'],
  'src/versions/merging/edit-codec.ts': ['Flag', 'FieldFlag'],
  'src/versions/merging/state-codec.ts': ['Flag'],
  'src/versions/mutation.ts': ['kinds'],
  'src/versions/mutation-codec.ts': ['Flag'],
  'src/versions/strong/request-codec.ts': ['StepRequestFlag', 'ResultBit'],
  'src/versions/strong/undo-codec.ts': ['UndoKind'],
}

/** A test of `goldenFiles` is golden if it has such a title, or bytes in hexadecimal. */
export const goldenTitle =
  /golden|fixed (encoding|format)|are fixed|these bytes|never change|(format does|key do|row do|stats do) not change|a stable /

export const goldenFiles: readonly string[] = [
  'test/base/hashing/crc16.test.ts',
  'test/buckets/strong/promises.test.ts',
  'test/buckets/strong/undo-logs.test.ts',
  'test/cli/backup/backup-format.test.ts',
  'test/frames/packet.test.ts',
  'test/os/catalog.test.ts',
  'test/redis/collection.test.ts',
  'test/redis/command-sequence.test.ts',
  'test/replication/bulk/rows.test.ts',
  'test/replication/bulk/scan-cursor.test.ts',
  'test/replication/cursor.test.ts',
  'test/replication/repair/resync-list.test.ts',
  'test/replication/replica/replica-pages.test.ts',
  'test/shard/command.test.ts',
  'test/shard/hint-record.test.ts',
  'test/shard/list-codec.test.ts',
  'test/storage/log/log-control.test.ts',
  'test/storage/log/log-group.test.ts',
  'test/storage/portable-record.test.ts',
  'test/storage/record.test.ts',
  'test/storage/tables/format/bloom-filter.test.ts',
  'test/storage/tables/format/sstable.test.ts',
  'test/storage/tables/table-damage.test.ts',
  'test/storage/tables/table-manifest.test.ts',
  'test/transport/peer-bytes.test.ts',
  'test/versions/context.test.ts',
  'test/versions/dot-bounds.test.ts',
  'test/versions/dot-set.test.ts',
  'test/versions/merging/state.test.ts',
  'test/versions/mutation-codec.test.ts',
  'test/versions/stability.test.ts',
  'test/versions/strong/key-metadata.test.ts',
  'test/versions/strong/request-codec.test.ts',
]

export const snapshotFiles: readonly string[] = [
  'test/declared-formats.test.ts.snapshot',
  'test/frozen-formats/other-vectors.test.ts.snapshot',
]
