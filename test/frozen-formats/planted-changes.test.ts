/** Changes formats in a copy of the project without git, and writes their vectors again, as a contributor might. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { appendFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, test } from 'node:test'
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
