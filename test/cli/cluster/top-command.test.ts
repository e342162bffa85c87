/** `top` against a fake server. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../../support/wait.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { FakeServer } from './fake-server.ts'

test('top shows as many rows as fit on the screen', async () => {
  const buckets = Array.from({ length: 20 }, (_, index) => ({ name: `b${index}` }))
  const load = {
    causes: [],
    tags: [],
    summary: 'Well.',
    nodes: [],
    buckets,
    users: [],
    keys: [],
    slowRequests: [],
    refusals: [],
  }
  await using server = new FakeServer({ 'GET /v1/load': load })
  const lastBucketOn = async (rows: number): Promise<string | undefined> => {
    const terminal = new FakeTerminal({ isTTY: true, columns: 80, rows })
    const running = server.run(['top'], terminal)
    await until('the screen is drawn', () => terminal.output.includes('b0'))
    terminal.signal('SIGINT')
    await running
    return terminal.output.match(/^b\d+/gm)!.at(-1)
  }
  assert.deepEqual([await lastBucketOn(50), await lastBucketOn(10)], ['b19', 'b4'])
})

test('top shows what a server of an earlier release has, which counts no refusals', async () => {
  const buckets = [{ name: 'carts' }]
  const load = { causes: [], tags: [], summary: 'Well.', nodes: [], buckets, users: [], keys: [], slowRequests: [] }
  await using server = new FakeServer({ 'GET /v1/load': load })
  const terminal = new FakeTerminal()
  await server.run(['top'], terminal)
  assert.match(terminal.output, /Well\..*carts/s, terminal.errorText)
})

test('top keeps the causes on a screen that is too small for all tables', async () => {
  const causes = ['First', 'Second', 'Third'].map((word) => ({
    message: `${word} ${'long '.repeat(20)}end.`,
    advice: 'Act.',
  }))
  const rows = new Array(20).fill({ name: 'n', key: 'k'.repeat(100), bucket: 'b'.repeat(100) })
  const load = {
    causes,
    summary: '',
    nodes: rows,
    buckets: rows,
    users: rows,
    keys: rows,
    tags: rows,
    slowRequests: [],
    refusals: [],
  }
  await using server = new FakeServer({ 'GET /v1/load': load })
  const terminal = new FakeTerminal({ isTTY: true, columns: 80, rows: 24 })
  const running = server.run(['top'], terminal)
  await until('the screen is drawn', () => terminal.output !== '')
  terminal.signal('SIGINT')
  await running
  const screen = terminal.output.split('\x1b[2J')[1]!
  assert.match(screen, /^First.*end\..*Second.*end\..*Third.*end\..*core wait/s)
  assert.ok(screen.split('\n').length <= 24 && !/.{81}/.test(screen), screen)
})

test('top shows the tags before the keys if a tag is hot', async () => {
  const causes = [{ kind: 'hotTag', message: 'Hot.', advice: 'Act.' }]
  const rows = [{ key: '{acme}', bucket: 'b' }]
  const load = {
    causes,
    summary: '',
    nodes: [],
    buckets: [],
    users: [],
    keys: rows,
    tags: rows,
    slowRequests: [],
    refusals: [],
  }
  await using server = new FakeServer({ 'GET /v1/load': load })
  const terminal = new FakeTerminal()
  await server.run(['top'], terminal)
  assert.match(terminal.output, /^tag .*^key /ms)
})
