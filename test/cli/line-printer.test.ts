import assert from 'node:assert/strict'
import { Writable } from 'node:stream'
import { test } from 'node:test'
import { LinePrinter } from '../../src/cli/line-printer.ts'
import { until } from '../support/wait.ts'

function printerOf(finish: (done: (error?: Error) => void) => void = (done) => done()) {
  const writes: string[] = []
  const write = (chunk: Buffer, _: string, done: (error?: Error) => void): void => {
    writes.push(String(chunk))
    finish(done)
  }
  return { writes, printer: new LinePrinter(new Writable({ write }).on('error', () => {})) }
}

test('LinePrinter: prints all lines in order, with few writes', async () => {
  const { writes, printer } = printerOf()
  const lines = Array.from({ length: 20_000 }, (_, index) => `key:${index}`)
  for (const line of lines) await printer.add(line)
  assert.equal(await printer.flush(), true)
  assert.equal(writes.join(''), `${lines.join('\n')}\n`)
  assert.ok(writes.length > 1 && writes.length < 10, `${writes.length}`)
})

test('LinePrinter: prints while its caller waits, and makes it wait for a slow reader', async () => {
  const reads: (() => void)[] = []
  const { writes, printer } = printerOf((done) => reads.push(done))
  await printer.add('first')
  await until('the line is written', () => writes.length === 1)
  let isAdded = false
  const adding = printer.add('x'.repeat(100_000)).then(() => (isAdded = true))
  reads.shift()!()
  await until('the long line is written', () => writes.length === 2)
  assert.equal(isAdded, false)
  reads.shift()!()
  await adding
})

test('LinePrinter: the next line reports a reader that has gone, or a failed write', async () => {
  for (const code of ['EPIPE', 'ENOSPC']) {
    const { writes, printer } = printerOf((done) => done(Object.assign(new Error(code), { code })))
    await printer.add('first')
    await until('the line is written', () => writes.length === 1)
    if (code === 'EPIPE') assert.equal(await printer.add('second'), false)
    else await assert.rejects(printer.add('second'), { code })
  }
})
