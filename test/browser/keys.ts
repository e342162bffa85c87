/** The page for keys: browsing, editing and siblings. */
import assert from 'node:assert/strict'
import type { Page, Route } from 'playwright-core'
import { until } from '../support/wait.ts'
import { browserTest } from './browser-test.ts'
import type { ConsoleNode } from './console-cluster.ts'
import { button } from './screens.ts'

const pathOf = (bucket: string, key: string | Buffer): string =>
  `/v1/kv/${bucket}/${Buffer.from(key).toString('base64url')}?key64=1`

type Stored = { value: string; contentType: string; expiresAtMs?: number }

/** Returns all values of a key, as Latin-1 so that every byte counts. */
async function valuesOf(node: ConsoleNode, path: string): Promise<Stored[]> {
  const { status, body } = await node.request('GET', `${path}&siblings=all`)
  if (status === 404) return []
  const values: (Omit<Stored, 'value'> & { value64: string; modifiedAtMs: number })[] = JSON.parse(body.toString())
  return values.map(({ value64, modifiedAtMs: _, ...rest }) => ({ value: atob(value64), ...rest }))
}

const textsOf = async (node: ConsoleNode, path: string): Promise<string[]> =>
  (await valuesOf(node, path)).map(({ value }) => value).sort()

/** Writes values that have all seen the same version. */
async function writeSiblings(node: ConsoleNode, path: string, type: string, values: readonly (string | Buffer)[]) {
  const context = String((await node.request('PUT', path, 'first')).headers['sunwise-context'])
  for (const value of values) await node.json('PUT', path, value, { 'content-type': type, 'sunwise-context': context })
}

const shownValue = (page: Page, text: string) =>
  page.getByRole('region', { name: 'Value', exact: true }).getByText(text)
const editor = (page: Page) => page.getByRole('textbox', { name: 'Value', exact: true })

browserTest(
  'Console: merges siblings, and keeps a write that arrives meanwhile (nightly)',
  async ({ page, open, node }) => {
    const path = pathOf('default', 'merge:cart')
    const cart = (rest: string): string => `{"id":9007199254740993,${rest}}`
    await writeSiblings(node, path, 'application/json', [cart('"count":1,"gift":true'), cart('"count":2')])
    await open('/#/keys?prefix=merge:')
    await page.getByRole('link', { name: 'merge:cart 2 siblings' }).press('Enter')
    await page.getByText('They differ in 2 places').waitFor()
    await page.getByText('All agree').waitFor()
    for (const count of [1, 2]) {
      const box = page.getByRole('checkbox', { name: `"count": ${count}` })
      if (!(await box.isChecked())) await box.press('Space')
    }
    // Another client resolves the same siblings first.
    const { headers } = await node.request('GET', path)
    await node.json('PUT', path, 'late', { 'sunwise-context': String(headers['sunwise-context']) })
    await page.getByText('Another client has changed this key since you opened it').waitFor()
    await button(page, 'Save merged value').click()
    await page.getByText('Their write is kept beside it').waitFor()
    const merged = cart('"count":2,"gift":true')
    assert.deepEqual(await textsOf(node, path), ['late', merged])

    const column = (await valuesOf(node, path)).findIndex(({ value }) => value === merged)
    await button(page, `Keep sibling ${column + 1}`).click()
    await button(page, 'Keep it').click()
    await shownValue(page, '9007199254740993').waitFor()
    assert.deepEqual(await valuesOf(node, path), [{ value: merged, contentType: 'application/json' }])
  },
)

browserTest(
  'Console: edits and deletes any key, and keeps its type and expiry (nightly)',
  async ({ page, open, node }) => {
    await node.json('PUT', '/v1/buckets/edits', { ttl: '1d' })
    const [dots, binary] = [pathOf('edits', '..'), pathOf('edits', Buffer.of(0xff, 0))]
    const expiresAtMs = Date.now() + 3_600_000
    await node.json('PUT', `${dots}&expiresAtMs=${expiresAtMs}`, 'a\r\nb', { 'content-type': 'text/csv' })
    await node.json('PUT', `${binary}&ttl=none`, Buffer.of(0xca, 0xfe), { 'content-type': 'image/x-test' })
    await open('/#/keys?bucket=edits')
    const edit = async (key: string, text: string, shown: string): Promise<void> => {
      await page.getByTitle(key, { exact: true }).click()
      await page.getByRole('heading', { name: key }).waitFor()
      await button(page, 'Edit').click()
      await editor(page).fill(text)
      await page.keyboard.press('Control+Enter')
      await shownValue(page, shown).waitFor()
    }
    await edit('..', 'a\nchanged', 'changed')
    assert.deepEqual(await valuesOf(node, dots), [{ value: 'a\r\nchanged', contentType: 'text/csv', expiresAtMs }])
    await edit(String.raw`\xff\x00`, 'ca fe 00', 'ca fe 00')
    assert.deepEqual(await valuesOf(node, binary), [{ value: '\xca\xfe\0', contentType: 'image/x-test' }])

    await node.json('PUT', binary, 'live', { 'content-type': 'text/plain' })
    await shownValue(page, 'live').waitFor()
    await button(page, 'Delete').click()
    await node.json('PUT', binary, 'unseen')
    await button(page, 'Delete key').click()
    await page.getByText('Their value was not deleted').waitFor()
    await shownValue(page, 'unseen').waitFor()
    await button(page, 'Delete').click()
    await button(page, 'Delete key').click()
    await page.getByText('This key has no value').waitFor()
    assert.deepEqual(await valuesOf(node, binary), [])

    await button(page, 'New key').click()
    await page.keyboard.type('a/../b\n')
    await editor(page).fill('created')
    await button(page, 'Save').click()
    await shownValue(page, 'created').waitFor()
    const [created] = await valuesOf(node, pathOf('edits', 'a/../b'))
    assert.ok(created!.expiresAtMs! > expiresAtMs, 'a new value gets the time to live of its bucket')
  },
)

browserTest(
  'Console: creates a merging bucket, and its edits keep those of other clients (nightly)',
  async ({ page, open, node }) => {
    const input = (name: string) => page.getByRole('textbox', { name, exact: true })
    const cell = (name: string) => page.getByRole('cell', { name, exact: true })
    const stored = (key: string) => node.json('GET', pathOf('merging', key))
    const openKey = async (key: string): Promise<void> => {
      await page.goto(`${node.origin}/#/keys?bucket=merging&key=${key}&new=1`)
      await page.getByRole('heading', { name: key }).waitFor()
    }
    await open('/#/buckets')
    await button(page, 'New bucket').click()
    await page.getByLabel('Concurrent writes').selectOption({ label: 'Merge' })
    await page.getByRole('dialog').getByText('Concurrent increments add up').waitFor()
    await input('Name').fill('merging')
    await button(page, 'Create bucket').click()
    await button(page, 'Edit merging').waitFor()

    await openKey('likes')
    await input('Amount').fill('1.5')
    await button(page, 'Increment').click()
    await page.getByText('An increment needs a whole number').waitFor()
    await node.json('POST', `${pathOf('merging', 'likes')}&increment=40`)
    await input('Amount').fill('2')
    await button(page, 'Increment').click()
    await shownValue(page, '42').waitFor()
    await input('Time to live').fill('2h')
    await button(page, 'Set expiry').click()
    await button(page, 'Never expire').click()
    await button(page, 'Never expire').waitFor({ state: 'detached' })
    assert.deepEqual(await valuesOf(node, pathOf('merging', 'likes')), [
      { value: '42', contentType: 'application/json' },
    ])

    await openKey('tags')
    await button(page, 'Set').click()
    await input('Member').fill('<b>red</b>')
    await button(page, 'Add member').click()
    await cell('<b>red</b>').waitFor()
    await node.json('PATCH', pathOf('merging', 'tags'), { add: ['blue'] })
    await button(page, 'Remove <b>red</b>').click()
    await cell('blue').waitFor()
    assert.deepEqual(await stored('tags'), ['blue'])

    await openKey('cart')
    await button(page, 'Map').click()
    const changeField = async (action: string, name: string, text: string): Promise<void> => {
      await input('Field').fill(name)
      await input('Value or amount').fill(text)
      await button(page, action).click()
      await cell(name).waitFor()
    }
    await changeField('Set field', 'note', 'gift')
    await changeField('Increment field', 'pear', '2')
    await node.json('PATCH', pathOf('merging', 'cart'), { increment: { pear: 4 } })
    await button(page, 'Add 1 to pear').click()
    await cell('7').waitFor()
    assert.deepEqual(await stored('cart'), { note: 'gift', pear: 7 })

    await node.request('PATCH', pathOf('merging', 'cart'), '{"set":{"id":1234567890123456789}}', {
      'content-type': 'application/json',
    })
    await cell('1234567890123456789').waitFor()
    await changeField('Set field', 'pear', '10')
    await cell('10').waitFor()
    await changeField('Set field', 'note', '10')
    await cell('"10"').waitFor()
    assert.partialDeepStrictEqual(await stored('cart'), { note: '10', pear: 10 })

    await button(page, 'Replace').click()
    await editor(page).fill('{"plum":"1"}')
    await button(page, 'Save').click()
    await cell('plum').waitFor()
    assert.deepEqual(await stored('cart'), { plum: '1' })
    await button(page, 'Delete').click()
    await button(page, 'Delete key').click()
    await page.getByText('The key is deleted').waitFor()
    assert.deepEqual(await valuesOf(node, pathOf('merging', 'cart')), [])
  },
)

browserTest(
  'Console: shows the ETag of a strong key, and never replaces a newer value unasked (nightly)',
  async ({ page, open, node }) => {
    const path = pathOf('strong', 'flag')
    const { headers } = await node.request('PUT', path, 'old')
    await open('/#/keys?bucket=strong&key=flag')
    await page.getByText(JSON.parse(String(headers.etag)), { exact: true }).waitFor()
    await page.getByText('Linearizable, from').waitFor()
    await button(page, 'Edit').click()
    await editor(page).fill('mine')
    // The other write comes after the page's last look, so only the precondition protects it.
    const overtake = (route: Route) => node.json('PUT', path, 'theirs').then(() => route.continue())
    await page.route(/ttl=none/, overtake, { times: 1 })
    await button(page, 'Save').click()
    await page.getByText('Your value was not saved').waitFor()
    assert.deepEqual(await textsOf(node, path), ['theirs'])
    await button(page, 'Overwrite the newer value').click()
    await shownValue(page, 'mine').waitFor()
    assert.deepEqual(await textsOf(node, path), ['mine'])
  },
)

browserTest(
  'Console: lets a reader page through keys, and see huge and hostile ones (nightly)',
  async ({ page, open, node }) => {
    const reader = { user: 'keys-reader', password: 'password of the reader' }
    await node.json('PUT', '/v1/buckets/reads', {})
    await node.json('PUT', `/v1/users/${reader.user}`, { role: 'read', buckets: ['reads'], password: reader.password })
    const puts = Array.from({ length: 130 }, (_, index) => ({ op: 'put', key: `page:${index}`, value: 'v' }))
    await node.json('POST', '/v1/batch/reads', puts)
    const hostile = '<img src=x onerror=alert(1)><script>alert(2)</script>'
    await writeSiblings(node, pathOf('reads', hostile), 'text/html', [`${hostile} a`, `${hostile} b`])
    const huge = 'x'.repeat(500_000)
    await writeSiblings(node, pathOf('reads', 'huge'), 'text/plain', [`${huge}a`, `${huge}b`])

    await open('/#/keys?prefix=page:', reader)
    const seen: string[] = []
    for (let isLast = false; !isLast; ) {
      const links = page.getByRole('region', { name: 'Keys' }).locator('li .mono')
      if (seen.length > 0) await links.getByText(seen.at(-1)!, { exact: true }).waitFor({ state: 'detached' })
      await links.first().waitFor()
      seen.push(...(await links.allInnerTexts()))
      isLast = await button(page, 'Next page').isDisabled()
      if (!isLast) await button(page, 'Next page').click()
    }
    assert.deepEqual(seen.sort(), puts.map(({ key }) => key).sort())

    await page.goto(`${node.origin}/#/keys?prefix=<&key=${encodeURIComponent(hostile)}`)
    await page.getByRole('region', { name: 'Siblings' }).getByText(`${hostile} a`).waitFor()
    assert.equal(await page.locator('main img, main script').count(), 0)
    assert.equal(await page.getByRole('button', { name: /New key|Edit|Delete|Keep|Save/ }).count(), 0)

    await page.goto(`${node.origin}/#/keys?prefix=<&key=huge`)
    await page.getByText('The first difference is at byte 500,000').waitFor()
    const [download] = await Promise.all([page.waitForEvent('download'), button(page, 'Download sibling 1').click()])
    const chunks = await (await download.createReadStream()).toArray()
    assert.equal(Buffer.concat(chunks).toString(), (await valuesOf(node, pathOf('reads', 'huge')))[0]!.value)
  },
)

browserTest(
  'Console: an uploaded file keeps its type, and counts in its bucket (nightly)',
  async ({ page, open, node }) => {
    await node.json('PUT', '/v1/buckets/uploads', {})
    const path = pathOf('uploads', 'logo')
    await node.json('PUT', path, 'none yet')
    await open('/#/keys?bucket=uploads&key=logo')
    await button(page, 'Edit').click()
    const buffer = Buffer.from('\x89PNG\r\n', 'latin1')
    await page.getByLabel('Load from a file').setInputFiles({ name: 'logo.png', mimeType: 'image/png', buffer })
    await until('the file is loaded', async () => (await editor(page).inputValue()).startsWith('89'))
    await button(page, 'Save').click()
    await button(page, 'Edit').waitFor()
    assert.deepEqual(await valuesOf(node, path), [{ value: buffer.toString('latin1'), contentType: 'image/png' }])
    await page.getByRole('navigation').getByRole('link', { name: 'Buckets' }).click()
    await page
      .getByRole('region', { name: 'uploads' })
      .getByText(/^1 key · \d+ B$/)
      .waitFor()
    await page.getByRole('navigation').getByRole('link', { name: 'Overview' }).click()
    await page.getByText(/per second, [\d.]+ % of operations/).waitFor()
    await node.request('DELETE', '/v1/buckets/uploads')
  },
)
