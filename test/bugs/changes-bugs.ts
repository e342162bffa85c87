/** Deliberate bugs in incremental backups and exports of changes. */
import type { Bug } from './bug.ts'

const comparison = 'src/cli/data/comparison.ts'
const directory = 'src/cli/backup/backup-directory.ts'
const content = 'src/cli/backup/backup-content.ts'
const addBackup = 'src/cli/backup/add-backup.ts'
const anyStates = {
  file: 'test/cli/data/comparison.test.ts',
  name: 'For any two states and any page boundaries, the first state with the changes equals the second',
}
const anyPair = {
  file: 'test/cli/backup/increments.test.ts',
  name: 'For any two states, a full backup and its increment restore the second, from files and from a pipe',
}
const inDirectory = (name: string) => ({ file: 'test/cli/backup/backup-directory.test.ts', name })
const manyNights = (name: string) => ({ file: 'test/cli/backup/many-nights.test.ts', name: `Many nights: ${name}` })
const simulated = (name: string) => ({ file: 'test/sim/cluster/requests/changes.test.ts', name: `Changes: ${name}` })

export const bugs: readonly Bug[] = [
  {
    name: 'misses the deletions after the last row of a partition',
    patch: { file: comparison, find: 'isWithin(old.key, undefined, span.upTo)', replace: 'false' },
    test: simulated('under all faults, a consumer ends with the siblings that a list shows'),
  },
  {
    name: 'compares pages that have parts of transactions',
    patch: {
      file: 'src/buckets/strong/whole-transaction-scan.ts',
      find: 'isUnchanged ? page.rows : this.#undo(page.rows, replaced, after)',
      replace: 'page.rows',
    },
    test: simulated('under transfers and changes of leaders, every applied export keeps the sum'),
  },
  {
    name: 'reports unchanged rows as changes',
    patch: {
      file: 'src/server/http/routes/row-hashing.ts',
      find: "hash('sha256', bytes, 'binary')",
      replace: "hash('sha256', rows, 'binary')",
    },
    test: simulated('under all faults, a consumer ends with the counters, sets and maps that a list shows'),
  },
  {
    name: 'misses the deletions of a partition that a strong scan has skipped',
    patch: { file: 'src/cli/data/scanner.ts', find: 'withoutGaps(cursor, page.next)', replace: 'page.next' },
    test: anyStates,
  },
  {
    name: 'keeps the keys of an interrupted partition in the inventory',
    patch: { file: 'src/cli/data/scanner.ts', find: 'comparison?.inventory?.rewind()', replace: ';' },
    test: anyStates,
  },
  {
    name: 'holds all deletions of a page in memory',
    patch: { file: comparison, find: 'changes.length < rowsPageBytes', replace: 'true' },
    test: {
      file: anyStates.file,
      name: 'Memory does not grow with the keys of an inventory, even if all of them were deleted',
    },
  },
  {
    name: 'restores nothing for a row without live values',
    patch: {
      file: 'src/buckets/row-writes.ts',
      find: 'if (values.length === 0) {',
      replace: 'if (values.length === 0) return done(undefined); $&',
    },
    test: {
      file: anyPair.file,
      name: 'A row that has expired deletes the older value of its full backup, or of the store',
    },
  },
  {
    name: 'restores the old keys of a bucket that has another kind in the increment',
    patch: { file: content, find: 'kindOf(other) === kindOf(settings)', replace: 'true' },
    test: anyPair,
  },
  {
    name: 'removes a full backup before its increments',
    patch: {
      file: 'src/cli/backup/retention-policy.ts',
      find: 'return going',
      replace: 'return going.toReversed()',
    },
    test: inDirectory('A kill at any point leaves no increment without its full backup'),
  },
  {
    name: 'removes the full backup of an increment that is being written',
    patch: { file: directory, find: 'add(join(directory, name), undefined)', replace: ';' },
    test: inDirectory('An increment and a command that prunes its full backup leave no increment alone, in any order'),
  },
  {
    name: 'restores the old rows of keys that the increment has',
    patch: { file: content, find: '!isChanged(key)', replace: 'true' },
    test: {
      file: 'test/cli/backup/backup-content.test.ts',
      name: 'A restore writes each key once, and sends deletions only with --overwrite',
    },
  },
  {
    name: 'builds on a full backup without reading it',
    patch: {
      file: addBackup,
      find: 'await recordCheck(fullFile, verify(fullFile, full.manifest), note)',
      replace: ';',
    },
    test: manyNights('a backup that has succeeded restores what the store held'),
  },
  {
    name: 'removes older backups without reading the new one back',
    patch: {
      file: addBackup,
      find: 'await verify(fileIn(part), manifest)',
      replace: 'if (false) await verify(fileIn(part), manifest)',
    },
    test: manyNights('a backup that could be restored still can, or a newer one'),
  },
  {
    name: 'checks backups in the page cache',
    patch: { file: 'src/cli/backup/device-stream.ts', find: 'directFlags !== undefined', replace: 'false' },
    test: manyNights('a backup that has succeeded restores what the store held'),
  },
  {
    name: 'removes older backups without being asked to',
    patch: { file: addBackup, find: 'if (keep === undefined) return { ...added, removed: [] }', replace: 'keep ??= 7' },
    test: {
      file: 'test/cli/backup/add-backup.test.ts',
      name: 'Nothing is removed without --keep, and each removal is printed',
    },
  },
]
