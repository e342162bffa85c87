/** Says where the binary formats are. Codecs and stored directories need no entry. */

/** The tables whose numbers are stored or sent. No vector would show that one has got another entry. */
export const codeTables: Readonly<Record<string, readonly string[]>> = {
  'src/cli/backup/backup-format.ts': ['FrameKind'],
  'src/engine/frames/frame.ts': ['FrameKind'],
  'src/engine/frames/request-frame.ts': ['RequestFlag'],
  'src/engine/frames/response-frame.ts': ['ResponseFlag'],
  'src/engine/notifications/notification-messages.ts': ['types', 'ItemKind'],
  'src/model/redis/command-sequence.ts': ['Flag'],
  'src/cluster/replica/peer-network.ts': ['Channel'],
  'src/engine/shard/list-codec.ts': ['ListFlag'],
  'src/engine/storage/log/log-control.ts': ['ControlKind'],
  'src/engine/storage/record.ts': ['RecordFlag', 'SetFlag'],
  'src/engine/storage/tables/format/sstable.ts': ['MetaWord'],
  'src/threads/envelope-format.ts': ['EnvelopeType'],
  'src/node/transport/frame.ts': ['FrameType'],
  'src/model/versions/content-types.ts': ['ContentTypes'],
  'src/model/versions/context.ts': ['Flag'],
  'src/model/versions/merging/edit.ts': ['editRefusals', 'claimSteps'],
  'src/model/versions/merging/edit-codec.ts': ['Flag', 'FieldFlag'],
  'src/model/versions/merging/state-codec.ts': ['Flag'],
  'src/model/versions/mutation.ts': ['kinds'],
  'src/model/versions/mutation-codec.ts': ['Flag'],
  'src/model/versions/strong/request-codec.ts': ['StepRequestFlag', 'ResultBit'],
  'src/model/versions/strong/undo-codec.ts': ['UndoKind'],
}

/** A test of `goldenFiles` is golden if it has such a title, or bytes in hexadecimal. */
export const goldenTitle =
  /golden|fixed (encoding|format)|are fixed|these bytes|never change|(format does|key do|row do|stats do) not change|a stable /

export const goldenFiles: readonly string[] = [
  'test/base/hashing/crc16.test.ts',
  'test/buckets/strong/promised-terms.test.ts',
  'test/buckets/strong/undo-logs.test.ts',
  'test/cli/backup/backup-format.test.ts',
  'test/cli/data/inventory.test.ts',
  'test/engine/frames/packet.test.ts',
  'test/os/catalog.test.ts',
  'test/model/redis/collection.test.ts',
  'test/model/redis/command-sequence.test.ts',
  'test/cluster/bulk/hashed-rows.test.ts',
  'test/cluster/bulk/rows.test.ts',
  'test/cluster/bulk/scan-cursor.test.ts',
  'test/cluster/cursor.test.ts',
  'test/cluster/repair/resync-list.test.ts',
  'test/cluster/replica/replica-pages.test.ts',
  'test/engine/shard/command.test.ts',
  'test/engine/shard/hint-record.test.ts',
  'test/engine/shard/list-codec.test.ts',
  'test/engine/storage/log/log-control.test.ts',
  'test/engine/storage/log/log-group.test.ts',
  'test/engine/storage/portable-record.test.ts',
  'test/engine/storage/record.test.ts',
  'test/engine/storage/tables/format/bloom-filter.test.ts',
  'test/engine/storage/tables/format/sstable.test.ts',
  'test/engine/storage/tables/table-damage.test.ts',
  'test/engine/storage/tables/table-manifest.test.ts',
  'test/node/transport/peer-bytes.test.ts',
  'test/model/versions/context.test.ts',
  'test/model/versions/dot-bounds.test.ts',
  'test/model/versions/dot-set.test.ts',
  'test/model/versions/merging/state.test.ts',
  'test/model/versions/mutation-codec.test.ts',
  'test/model/versions/stability.test.ts',
  'test/model/versions/strong/key-metadata.test.ts',
  'test/model/versions/strong/request-codec.test.ts',
]

export const snapshotFiles: readonly string[] = [
  'test/frozen-formats/declared-formats.test.ts.snapshot',
  'test/frozen-formats/other-vectors.test.ts.snapshot',
]
