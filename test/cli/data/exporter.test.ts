import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { Page } from '../../../src/api/transport.ts'
import { SunwiseError } from '../../../src/base/errors.ts'
import { ExportCounts, exportRecords, lineSink, openFileSink, streamSink } from '../../../src/cli/data/exporter.ts'
import { partitionOfKey } from '../../../src/cluster/slots.ts'
import { bytesOf } from '../../support/bytes.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

/** Lists the key `small` and then a partition with values of 1 MiB, whose last page is interrupted once. */
function interruptedList(pages: number): Parameters<typeof exportRecords>[0] {
  const values = [{ value: Buffer.alloc(2 ** 20, 'v'), contentType: 'text/plain' }]
  let wasInterrupted = false
  return async ({ cursor }) => {
    const at = Number(cursor ?? 0)
    if (at === pages - 1 && !wasInterrupted) {
      wasInterrupted = true
      const extra = { partition: partitionOfKey(bytesOf('{large}')), cursor: '0' }
      throw new SunwiseError('LIST_INTERRUPTED', 'The leader changed', { extra })
    }
    const names = [...(cursor === undefined ? ['small'] : []), `{large}${at}`]
    const keys = names.map((name) => ({ key: bytesOf(name), response: { values } }))
    return { keys, cursor: at + 1 < pages ? String(at + 1) : undefined } as unknown as Page
  }
}

test('An export to a file lists a partition of any size again (slow)', async (t) => {
  const file = join(temporaryDirectory(t), 'export')
  const counts = new ExportCounts()
  await exportRecords(interruptedList(70), lineSink(await openFileSink(file)), counts)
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
  await assert.rejects(exportRecords(interruptedList(70), lineSink(sink), new ExportCounts()), {
    code: 'LIST_INTERRUPTED',
  })
})

test('An export whose next page fails ends its current write before it fails', async () => {
  const events: string[] = []
  const sink = streamSink(async () => {
    await setImmediate()
    events.push('written')
  })
  const list = interruptedList(2)
  const failing: typeof list = (request) => (request.cursor ? Promise.reject(new Error('lost')) : list(request))
  await exportRecords(failing, lineSink(sink), new ExportCounts()).catch(({ message }) => events.push(message))
  assert.deepEqual(events, ['written', 'lost'])
})
