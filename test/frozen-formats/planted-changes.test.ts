/** Changes formats in a copy of the project without git, and writes their vectors again, as a contributor might. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { appendFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { headerShapes } from '../../src/cli/backup/backup-format.ts'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import type { Patch } from '../bugs/patch.ts'
import { nextRelease } from '../process/next-release.ts'
import { copyWith } from '../support/built-program.ts'
import { previousRelease } from './previous-release.ts'

const frozenTest = 'test/frozen-formats/frozen-formats.test.ts'
const declaredTest = 'test/frozen-formats/declared-formats.test.ts'
const rewriteSnapshot = ['--test-update-snapshots', '--test-name-pattern=^Format of', declaredTest]

/** Runs Node in the copy, checks its exit code, and returns its output. */
function run(cwd: string, code: number, ...words: string[]): string {
  const { status, stdout, stderr } = spawnSync(process.execPath, words, { cwd, env: {}, encoding: 'utf8' })
  assert.equal(status, code, stdout + stderr)
  return stdout + stderr
}

const reports = 'src/cluster/reports.ts'
const additions: readonly Patch[] = [
  { file: reports, find: 'export type ReportsOptions', replace: 'const second = new Codec(99, v.object({ u32 }))\n$&' },
  { file: 'src/model/versions/context.ts', find: 'const Flag = {', replace: '$& planted: 128,' },
]

describe('Frozen formats, with planted changes (nightly)', () => {
  test('a changed message fails although its snapshot is written again, and cannot be frozen', () => {
    const copy = copyWith(
      [
        { file: reports, find: 'isStarting: flag,', replace: '$& planted: flag,' },
        { file: declaredTest, find: 'isStarting: false,', replace: '$& planted: true,' },
      ],
      ['test'],
    )
    run(copy, 0, ...rewriteSnapshot)
    assert.ok(
      readFileSync(join(copy, `${declaredTest}.snapshot`), 'utf8').includes(Buffer.from('planted').toString('hex')),
    )
    for (const file of [frozenTest, 'test/frozen-formats/freeze.ts'])
      assert.match(run(copy, 1, file), /removed: shape .*reportCodec.*removed: vector .*report messages.*CONTRIBUTING/s)
  })

  test('a new cluster version excuses no changed binary format, optional field or stored file', () => {
    const goldenTest = 'test/cluster/bulk/scan-cursor.test.ts'
    const copy = copyWith(
      [
        ...nextRelease,
        { file: 'src/cluster/bulk/scan-cursor.ts', find: 'const version = 1', replace: 'const version = 7' },
        {
          file: goldenTest,
          find: '011002000300ff03010000006b0100000007',
          replace: '071002000300ff03010000006b0100000007',
        },
        { file: reports, find: 'isStarting: flag,', replace: '$& planted: v.optional(flag),' },
      ],
      ['test'],
    )
    appendFileSync(join(copy, 'test/stored-formats/version-1/backup.sunwise'), 'x')
    run(copy, 0, goldenTest)
    const output = run(copy, 1, frozenTest)
    for (const lost of [/removed: vector .*scan-cursor/, /removed: shape .*reportCodec/, /removed: file .*backup/])
      assert.match(output, lost)
  })

  test('a new field or a changed vector fails in each format of backups and inventories', () => {
    const versions = [...headerShapes.keys()]
    const planted = 'planted: v.optional(v.string())'
    const copy = copyWith(
      [
        {
          file: 'src/cli/backup/backup-format.ts',
          find: '/** Returns the version that has',
          replace: `for (const shape of headerShapes.values()) Object.assign(shape.entries, { ${planted} })\n$&`,
        },
        { file: 'src/cli/data/inventory-format.ts', find: 'prefix64: v.string(),', replace: `$& ${planted},` },
      ],
      ['test'],
    )
    const vectors = [...versions.map((version) => `backup-${version}.sunwise`), 'inventory-1.inv', 'inventory-2.inv']
    for (const name of vectors) appendFileSync(join(copy, 'test/stored-formats/vectors', name), 'x')
    const output = run(copy, 1, frozenTest)
    const lost = (kind: string): string[] => output.match(new RegExp(`removed: ${kind} .*`, 'g')) ?? []
    for (const name of vectors) assert.match(lost('file').join(), new RegExp(name))
    assert.equal(new Set(lost('shape')).size, versions.length + 1)
  })

  test('a changed writer or reader of backups and inventories fails at the vector of each format', () => {
    const failuresWith = (...patches: Patch[]): string =>
      run(copyWith(patches, ['test']), 1, '--test-reporter=spec', 'test/stored-formats/backup-vectors.test.ts')
    const writers = failuresWith(
      {
        file: 'src/cli/backup/backup-writer.ts',
        find: 'JSON.stringify(value)',
        replace: 'JSON.stringify(value, null, 1)',
      },
      { file: 'src/cli/data/inventory-format.ts', find: 'writer.u32(size)', replace: 'writer.u32(size + 1)' },
    )
    const readers = failuresWith(
      { file: 'src/cli/backup/backup-format.ts', find: 'return { ...start, ...trailer,', replace: '$& tokens: [],' },
      {
        file: 'src/cli/data/inventory-format.ts',
        find: 'previous: reader.u48(),',
        replace: 'previous: reader.u48() * 0,',
      },
    )
    for (const output of [writers, readers])
      for (const full of [3, 5, 7, 9]) assert.match(output, new RegExp(`✖ The backups of formats ${full} and`))
    assert.match(writers, /✖ The inventory of the newest format/)
    assert.match(readers, /✖ The inventory of format 1.*✖ The inventory of format 2/s)
  })

  test('a second codec and a new flag pass only with a new cluster version', () => {
    // Between two releases, this build may have a new cluster version already.
    const asReleased = {
      file: 'src/cluster/cluster-version.ts',
      find: `newest: ${supportedVersions.newest} }`,
      replace: `newest: ${previousRelease().clusterVersion} }`,
    }
    const output = run(copyWith([...additions, asReleased], ['test']), 1, frozenTest)
    assert.match(output, /new: shape .*second.*new: code .*Flag.planted/s)
    const copy = copyWith([...additions, ...nextRelease], ['test'])
    run(copy, 0, ...rewriteSnapshot)
    run(copy, 0, frozenTest)
  })

  test('a new error code, kind of problem and vector pass', () => {
    const copy = copyWith(
      [
        {
          file: 'src/base/errors.ts',
          find: 'BAD_REQUEST: row(',
          replace: "PLANTED: row(400, 'A', 'none', false, 2), $&",
        },
        { file: 'src/node/monitoring/status/problems.ts', find: 'const wordings = {', replace: '$& planted: {},' },
        { file: declaredTest, find: 'incarnationCodec, [1,', replace: '$& 2,' },
      ],
      ['test'],
    )
    run(copy, 0, ...rewriteSnapshot)
    run(copy, 0, frozenTest)
  })
})
