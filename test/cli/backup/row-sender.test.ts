import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { SunwiseError } from '../../../src/base/errors.ts'
import { RowSender, type RowsResponse } from '../../../src/cli/backup/row-sender.ts'
import { visitRows } from '../../../src/cluster/bulk/rows.ts'
import { pageOf } from '../../cluster/bulk/pages.ts'

/** Sends rows of one partition to a store that needs 25 s for each page. Returns how many it has stored. */
async function send(
  t: TestContext,
  count: number,
  bytes: number,
  respond: (keys: string[], timeoutMs: number) => Promise<Partial<RowsResponse>>,
) {
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  t.mock.method(Math, 'random', () => -0.5)
  const post = async (page: Uint8Array, timeoutMs: number): Promise<RowsResponse> => {
    const keys: string[] = []
    visitRows(page, ({ key }) => keys.push(Buffer.from(key).toString()))
    nowMs += 25_000
    return {
      loaded: 0,
      put: keys.length,
      deleted: 0,
      expired: 0,
      isCongested: false,
      failures: [],
      ...(await respond(keys, timeoutMs)),
    }
  }
  const counts = { stored: 0, deleted: 0, expired: 0 }
  const sender = new RowSender({
    post,
    patienceMs: 60_000,
    counts,
    checkValueBytes() {},
    onRefused: () => assert.fail(),
  })
  for (let at = 0; at < count; at++) await sender.add(pageOf([[`{a}${at}`, { value: new Uint8Array(bytes) }]]))
  await sender.finish()
  return counts.stored
}

test('RowSender: it continues beyond its patience while the store makes progress', async (t) => {
  const problem = { code: 'OVERLOADED', status: 503 }
  const storeOne = async (keys: string[]) => ({
    put: 1,
    failures: keys.length > 1 ? [{ problem, rows: [...keys.keys()].slice(1) }] : [],
  })
  assert.equal(await send(t, 9, 1, storeOne), 9)
})

for (const code of ['TIMEOUT', 'REQUEST_TOO_LARGE'] as const) {
  test(`RowSender: it sends smaller pages after ${code}`, async (t) => {
    assert.equal(
      await send(t, 8, 1, async (keys) => (keys.length > 2 ? Promise.reject(new SunwiseError(code, '')) : {})),
      8,
    )
  })
}

test('RowSender: it gives up without progress', async (t) => {
  await assert.rejects(
    send(t, 8, 1, () => Promise.reject(new SunwiseError('TIMEOUT', ''))),
    { code: 'TIMEOUT' },
  )
})

test('RowSender: the pages of one partition do not overtake each other', async (t) => {
  const events: string[] = []
  await send(t, 2, 2 ** 20, async ([key]) => {
    events.push(key!)
    events.push(await setImmediate('stored'))
    return {}
  })
  assert.deepEqual(events, ['{a}0', 'stored', '{a}1', 'stored'])
})

test('RowSender: a row that is larger than a page gets more time', async (t) => {
  const needsAMinute = async (_keys: string[], timeoutMs: number) => {
    if (timeoutMs < 60_000) throw new SunwiseError('TIMEOUT', 'The deadline has passed')
    return {}
  }
  assert.equal(await send(t, 1, 3 * 2 ** 20, needsAMinute), 1)
})
