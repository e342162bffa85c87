import assert from 'node:assert/strict'
import { once } from 'node:events'
import { PassThrough } from 'node:stream'
import { test } from 'node:test'
import { eventOfLine, logWriter } from '../../../src/cli/node/log-lines.ts'
import { loggedEvent } from '../../../src/node/monitoring/event-log.ts'
import { FakeTerminal } from '../fake-terminal.ts'

function written(format: 'text' | 'json', member: string): string {
  const terminal = new FakeTerminal()
  const atMs = Date.parse('2030-01-31T09:15:02.114Z')
  logWriter(terminal, format)({ ...loggedEvent('n1', 'member.up', { member, downMs: 41_020 }), atMs })
  return terminal.errorText
}

test('A line of the log has the time, the level, the node and the event', () => {
  assert.equal(written('text', 'n2'), '2030-01-31T09:15:02.114Z INFO  n1 member.up: n2 is up again after 41 s\n')
  const json = written('json', 'n2')
  assert.equal(
    json,
    '{"time":"2030-01-31T09:15:02.114Z","level":"info","event":"member.up","node":"n1",' +
      '"message":"n2 is up again after 41 s","member":"n2","downMs":41020}\n',
  )
  assert.deepEqual(eventOfLine(json)?.fields, { member: 'n2', downMs: 41_020 })
  for (const other of ['Segmentation fault', 'null', '{"event":"ready"}']) assert.equal(eventOfLine(other), undefined)
})

test('Text in an event cannot forge a line of the log, or control a terminal', () => {
  const hostile = 'x"}\r\n2030-01-01T00:00:00.000Z INFO  n1 user.created:\u001b[2K\u0085\u2028\u202e'
  for (const format of ['text', 'json'] as const) assert.match(written(format, hostile), /^[ -~]+\n$/)
  assert.equal(JSON.parse(written('json', hostile)).member, hostile)
})

test('A log that nobody reads takes limited memory, and later says how many lines it dropped', async () => {
  const stderr = new PassThrough()
  const write = logWriter(new FakeTerminal({}, stderr), 'json')
  const event = loggedEvent('n1', 'node.waiting', { reason: 'x'.repeat(2000) })
  for (let count = 0; count < 600; count++) write(event)
  assert.ok(stderr.writableLength < 1.1 * 2 ** 20)
  let text = ''
  stderr.setEncoding('utf8').on('data', (part: string) => {
    text += part
  })
  while (!text.includes('log.dropped')) await once(stderr, 'data')
  const events = text.trim().split('\n').map(eventOfLine)
  assert.equal(events.at(-1)?.fields['count'], 600 - (events.length - 1))
})
