/** Stores under the fake timers of node:test. test/compat/fake-timers.test.ts has those of Vitest. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import { runProcess } from '../../support/test-process.ts'
import { useStore, useStores } from './fake-timers-scenario.ts'

test('The library and the client work under fake timers (slow)', async (t) => {
  t.mock.timers.enable()
  t.mock.method(performance, 'now', () => Date.now())
  await useStores((ms) => t.mock.timers.tick(ms))
})

test('A member of a cluster works under fake timers that begin after its start (slow)', async (t) => {
  await using member = await open({ temporary: true, peer: '127.0.0.1:0' })
  t.mock.timers.enable()
  t.mock.timers.setTime(4e12)
  await useStore(member, 'member', (ms) => t.mock.timers.tick(ms))
})

test('The library and the client work if fake timers are installed before they load (nightly)', async () => {
  const code = `
    const { mock } = require('node:test')
    mock.timers.enable()
    import(${JSON.stringify(import.meta.resolve('./fake-timers-scenario.ts'))})
      .then(({ useStores }) => useStores((ms) => mock.timers.tick(ms)))
      .then(() => console.log('done'))`
  const exit = await runProcess([process.execPath, '--no-warnings', '-e', code])
  assert.deepEqual([exit.code, exit.stdout, exit.stderr], [0, 'done\n', ''])
})
