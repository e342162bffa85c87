import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isUnseen } from '../../../../src/engine/storage/tables/ingest.ts'
import { DotSet } from '../../../../src/model/versions/dot-set.ts'
import { setOf, versionOf } from '../../../model/versions/sets.ts'

test('isUnseen() needs a version, and none that the partition has seen', () => {
  const dotSet = new DotSet()
  dotSet.raiseBase(0, 5)
  const cases = [
    ['no version', [], false],
    ['a later version', [versionOf(0, 6)], true],
    ['a version that was seen', [versionOf(0, 5)], false],
    ['a sibling that was seen', [versionOf(0, 5), versionOf(1, 1)], false],
  ] as const
  for (const [name, versions, expected] of cases) assert.equal(isUnseen(setOf(versions, []), dotSet), expected, name)
})
