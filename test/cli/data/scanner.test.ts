import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay, setImmediate } from 'node:timers/promises'
import { SunwiseError } from '../../../src/base/errors.ts'
import { ExportCounts, lineSink, openFileSink, streamSink } from '../../../src/cli/data/exporter.ts'
import { exportRows, type ScanPlan, type ScanSegment } from '../../../src/cli/data/scanner.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { textOf, toBytes } from '../../support/bytes.ts'
import { rowsOfKeys } from '../../support/rows.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

/** Has the key `small`, and then a partition of a strong bucket whose last page is interrupted once. */
function interrupted(pages: number, tag = '{large}', valueBytes = 2 ** 20): ScanSegment {
  const partitions = [partitionOfKey(toBytes(tag))]
  let wasInterrupted = false
  const fetch: ScanSegment['fetch'] = async ({ after }) => {
    const at = after?.[0] ?? 0
    if (at === pages - 1 && !wasInterrupted) {
      wasInterrupted = true
      throw new SunwiseError('LIST_INTERRUPTED', 'The leader changed')
    }
    const rows = rowsOfKeys(
      [...(at === 0 && !wasInterrupted ? ['small'] : []), `${tag}${at}`],
      Buffer.alloc(valueBytes, 'v'),
    )
    const next = at + 1 < pages ? { partitions, window: 1, after: Uint8Array.of(at + 1) } : undefined
    return { rows, next, listed: 0, isDegraded: false, isStrong: true }
  }
  return { partitions, fetch }
}

const planOf = (...segments: ScanSegment[]): ScanPlan => ({ segments, concurrency: 3 })

test('Segments that run at once take back only their own rows', async () => {
  const tags = ['{a}', '{b}', '{c}', '{d}']
  let text = ''
  const sink = streamSink(async (bytes) => {
    text += textOf(bytes)
  })
  const counts = new ExportCounts()
  await exportRows(planOf(...tags.map((tag) => interrupted(3, tag, 1))), lineSink(sink), counts)
  const expected = tags.flatMap((tag) => ['small', `${tag}0`, `${tag}1`, `${tag}2`])
  assert.deepEqual(text.match(/(?<="key":")[^"]+/g), expected)
  assert.deepEqual([counts.records, counts.bytes, counts.partitions], [16, text.length, 4])
})

test('A segment pauses for longer than its page took if the store is congested', async () => {
  const times: number[] = []
  const fetch: ScanSegment['fetch'] = async (cursor) => {
    await delay(times.length === 0 ? 10 : 0)
    const isFirst = times.push(performance.now()) === 1
    const page = { rows: rowsOfKeys(['key'], toBytes('v')), listed: 0, isDegraded: false, isStrong: false }
    return { ...page, next: isFirst ? cursor : undefined, isCongested: isFirst }
  }
  await exportRows(planOf({ partitions: [0], fetch }), lineSink(streamSink(async () => {})), new ExportCounts())
  assert.ok(times[1]! - times[0]! >= 40, `${times}`)
})

test('An export to a file lists a partition of any size again (slow)', async (t) => {
  const file = join(temporaryDirectory(t), 'export')
  const counts = new ExportCounts()
  await exportRows(planOf(interrupted(70)), lineSink(await openFileSink(file)), counts)
  const text = readFileSync(file, 'latin1')
  const keys = text
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line).key)
  assert.deepEqual(keys, ['small', ...Array.from({ length: 70 }, (_, at) => `{large}${at}`)])
  assert.deepEqual([counts.records, counts.bytes], [71, text.length])
})

test('An export to a stream fails instead of repeating lines that it has released (slow)', async () => {
  const sink = streamSink(async () => {})
  await assert.rejects(exportRows(planOf(interrupted(70)), lineSink(sink), new ExportCounts()), {
    code: 'LIST_INTERRUPTED',
  })
})

test('An export whose next page fails ends its current write before it fails', async () => {
  const events: string[] = []
  const sink = streamSink(async () => {
    await setImmediate()
    events.push('written')
  })
  const { partitions, fetch } = interrupted(2)
  const failing = planOf({ partitions, fetch: (at) => (at.after ? Promise.reject(new Error('lost')) : fetch(at)) })
  await exportRows(failing, lineSink(sink), new ExportCounts()).catch(({ message }) => events.push(message))
  assert.deepEqual(events, ['written', 'lost'])
})
