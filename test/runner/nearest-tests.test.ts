import assert from 'node:assert/strict'
import { test } from 'node:test'
import { testsOf } from './nearest-tests.ts'

test('npm run t: finds the tests that import a file, nearest first (slow)', () => {
  assert.equal(testsOf(['src/base/hashing/crc16.ts'])[0], 'test/base/hashing/crc16.test.ts')
  assert.ok(testsOf(['test/conformance/clock-suite.ts']).length > 0, 'No test is in the same folder')
  const ofStore = testsOf(['src/engine/storage/store.ts'])
  const indexOf = (name: string): number => ofStore.indexOf(name)
  assert.ok(
    indexOf('test/engine/storage/partitions/partition-trees.test.ts') < indexOf('test/engine/storage/file-pin.test.ts'),
    'A test that imports the file comes first',
  )
  assert.ok(
    indexOf('test/engine/storage/file-pin.test.ts') > 0,
    'A test that imports the file through a helper is found',
  )
  assert.equal(testsOf(['test/index.test.ts'])[0], 'test/index.test.ts', 'A test file selects itself')
  assert.deepEqual(testsOf(['README.md']), [])
})
