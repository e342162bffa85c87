import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import {
  busyShareMax,
  diskShareMax,
  hotShare,
  needsOf,
  nodeShapes,
  nodesNeeded,
  spaceAmplificationMax,
} from '../../src/cli/bench/sizing.ts'
import { runCommandLine } from '../../src/cli/program.ts'
import { fc } from '../support/property.ts'
import { within } from '../support/wait.ts'
import { FakeTerminal } from './fake-terminal.ts'

const demand = { readsPerSecond: 1000, writesPerSecond: 100, pairs: 1e6, replicas: 3 }
const costs = { readMicros: 200, writeMicros: 500, pairBytes: 1000, indexBytesPerByte: 0.01 }

test('needsOf() adds up processor time, memory and disk space, with headroom', () => {
  const needs = needsOf(demand, costs)
  assert.equal(needs.cores, (1000 * 200 + 100 * 500) / 1e6 / busyShareMax)
  const onDisk = 1e6 * 3 * 1000 * spaceAmplificationMax
  assert.equal(needs.diskBytes, onDisk / diskShareMax)
  assert.equal(needs.memoryBytes, onDisk * 0.01 + 1e6 * 3 * 1000 * hotShare)
})

test('nodesNeeded() returns the smallest sufficient number of nodes, at least one per replica', () => {
  const needed = fc.record({ cores: fc.nat(5000), memoryBytes: fc.nat(2 ** 46), diskBytes: fc.nat(2 ** 50) })
  fc.assert(
    fc.property(needed, fc.constantFrom(...nodeShapes), (needs, shape) => {
      const names = ['cores', 'memoryBytes', 'diskBytes'] as const
      const isEnough = (nodes: number): boolean => names.every((name) => nodes * shape[name] >= needs[name])
      const nodes = nodesNeeded(needs, shape, 3)
      assert.ok(nodes >= 3 && isEnough(nodes))
      assert.ok(nodes === 3 || !isEnough(nodes - 1))
    }),
  )
})

test('bench sizing runs alone, and other benchmarks refuse its options', async () => {
  for (const [words, message] of [
    [['sizing', 'fillseq'], /There is no benchmark "sizing"/],
    [['fillseq', '--reads', '5'], /--reads, --writes and --pairs apply only to bench sizing/],
    [['sizing', '--pairs', '0'], /--pairs is "0"/],
  ] as const) {
    const terminal = new FakeTerminal()
    const startServer = () => assert.fail('The command must not start a server')
    assert.equal(await runCommandLine(['bench', ...words], terminal, { startServer }), 2, words.join(' '))
    assert.match(terminal.errorText, message)
  }
})

test('bench sizing measures three nodes, marks its result as extrapolated and cleans up (slow)', async () => {
  const program = join(import.meta.dirname, '..', '..', 'src', 'main.ts')
  const words = ['bench', 'sizing', '--num', '250', '--value-size', '1000kb', '--concurrency', '8', '-o', 'json']
  const child = spawn(process.execPath, [program, ...words], { stdio: ['ignore', 'pipe', 'inherit'] })
  let output = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text
  })
  const ended = new Promise((resolve) => child.on('close', resolve))
  assert.equal(await within('bench sizing ends', ended, { limitMs: 600_000 }), 0)
  const { isExtrapolated, measured, needs, machines } = JSON.parse(output)
  assert.equal(isExtrapolated, true)
  for (const value of [...Object.values(needs), measured.readMicros, measured.writeMicros, measured.reads.perSecond])
    assert.ok(Number(value) > 0)
  assert.equal(machines.length, nodeShapes.length)
  assert.deepEqual(
    readdirSync(tmpdir()).filter((name) => name.startsWith('sunwise-sizing-')),
    [],
  )
})
