/** An edit of a value while the store changes, and what the page says about it. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { browserTest } from './browser-test.ts'
import type { ConsoleNode } from './console-cluster.ts'
import { answer, assertValue, button, screenTest, untilInView } from './screens.ts'

const editor = (page: Page) => page.getByRole('textbox', { name: 'Value', exact: true })
const shown = (page: Page, name = 'Value') => page.getByRole('region', { name, exact: true })
const textAt = async (node: ConsoleNode, path: string) => (await node.request('GET', path)).body.toString()

screenTest('only the button beside a newer value replaces it, and only that one', async (fixture) => {
  const { page, open, node, screen } = fixture
  await node.json('PUT', '/v1/buckets/last-write', { conflict: 'lww' })
  await open('/')
  for (const bucket of ['strong', 'last-write']) {
    const path = `/v1/kv/${bucket}/newer:${screen}`
    await node.json('PUT', `${path}?ttl=1h`, 'first')
    await page.goto(`${node.origin}/#/keys?bucket=${bucket}&key=newer:${screen}`)
    await shown(page).getByText('first').waitFor()
    await button(page, 'Edit').click()
    await editor(page).fill(`mine${'\n'.repeat(20)}`)
    await node.json('PUT', path, 'second')
    await shown(page, 'Newer value').getByText('second').waitFor()
    await editor(page).press('Control+Enter')
    await untilInView(page.getByText('Your value was not saved'))
    await page.getByLabel('Content type').press('Enter')
    await untilInView(page.getByText('Your value was not saved'))
    assert.equal(await textAt(node, path), 'second')

    await node.json('PUT', path, 'third')
    await button(page, 'Overwrite the newer value').click()
    await shown(page, 'Newer value').getByText('third').waitFor()
    assert.equal(await textAt(node, path), 'third')
    await button(page, 'Overwrite the newer value').click()
    await shown(page).getByText('mine').waitFor()
    await page.getByText('never', { exact: true }).waitFor()

    await button(page, 'Delete').click()
    await node.json('PUT', path, 'unseen')
    await button(page, 'Delete key').click()
    await page.getByText('Their value was not deleted').waitFor()
    assert.equal(await textAt(node, path), 'unseen')
  }
})

browserTest('Console: names an expiry, a lost response and a degraded write (nightly)', async (fixture) => {
  const { page, open, node } = fixture
  await node.json('PUT', '/v1/kv/strong/brief?ttl=1h', 'brief')
  await open('/#/keys?bucket=strong&prefix=brief')
  await node.json('POST', '/v1/kv/strong/brief?ttl=8s')
  await page.getByRole('link', { name: /^brief/ }).click()
  await button(page, 'Edit').click()
  await page.getByText('The value has expired', { exact: true }).waitFor()
  await page.getByText('No key begins with this prefix').waitFor()

  for (const bucket of ['strong', 'default']) {
    await page.goto(`${node.origin}/#/keys?bucket=${bucket}&key=lost&new=1`)
    await page.getByRole('heading', { name: 'lost' }).waitFor()
    await editor(page).fill('mine')
    await page.route(/\/v1\/kv\//, async (route) => {
      if (route.request().method() !== 'PUT') return route.continue()
      await route.fetch()
      await route.abort()
    })
    await button(page, 'Save').click()
    await page.getByText('Your last save has arrived').waitFor()
    await page.unrouteAll()
    await editor(page).fill('mine again')
    await button(page, 'Save').click()
    await shown(page).getByText('mine again').waitFor()
    assert.equal(await textAt(node, `/v1/kv/${bucket}/lost`), 'mine again')
  }

  await page.route(/ttl=none/, async (route) => {
    const response = await route.fetch()
    await route.fulfill({ response, headers: { ...response.headers(), 'sunwise-degraded': '1' } })
  })
  await button(page, 'Edit').click()
  await button(page, 'Save').click()
  await page.getByText('Fewer than a majority of its replicas').waitFor()
})

browserTest('Console: shows a value as the type that it has (nightly)', async ({ page, open, node }) => {
  const format = () => page.getByRole('group', { name: 'Format' }).getByRole('button', { pressed: true }).innerText()
  await open('/#/keys?key=typed&new=1')
  await editor(page).fill('123')
  await button(page, 'Save').click()
  await shown(page).waitFor()
  assert.equal(await format(), 'Text')

  await node.json('PUT', '/v1/kv/default/number', '123', { 'content-type': 'application/json' })
  await page.goto(`${node.origin}/#/keys?key=number`)
  await page.getByText('application/json').waitFor()
  assert.equal(await format(), 'JSON')
  await button(page, 'Edit').click()
  await editor(page).fill('0123')
  await button(page, 'Text').click()
  await assertValue(editor(page), '0123')
  await button(page, 'Save').click()
  await page.getByText('The value is not JSON').waitFor()
  await page.getByLabel('Content type').fill('text/plain')

  await page.getByLabel('Expires').selectOption('ttl')
  await page.getByLabel('Time to live').fill(' ')
  await button(page, 'Save').click()
  await page.getByText('Enter a duration with a unit').waitFor()
  await page.getByLabel('Time to live').fill('None')

  const file = { name: 'other.txt', mimeType: 'text/plain', buffer: Buffer.from('other') }
  await page.getByLabel('Load from a file').setInputFiles(file)
  await answer(page, 'Keep editing')
  await button(page, 'Save').click()
  await shown(page).getByText('0123').waitFor()
  assert.equal(await textAt(node, '/v1/kv/default/number'), '0123')
})

browserTest('Console: refuses a new key that exists, and pages back after a reload (nightly)', async (fixture) => {
  const { page, open, node } = fixture
  const keys = Array.from({ length: 250 }, (_, index) => `{pages}:${String(index).padStart(3, '0')}`)
  await node.json(
    'POST',
    '/v1/batch/default',
    keys.map((key) => ({ op: 'put', key, value: 'v' })),
  )
  const untilListed = (index: number) => page.getByTitle(keys[index]!, { exact: true }).click()
  await open('/#/keys?prefix={pages}:')
  for (const first of [0, 100]) {
    await untilListed(first)
    await button(page, 'Next page').click()
  }
  await untilListed(200)
  await page.getByRole('heading', { name: keys[200]! }).waitFor()
  await page.reload()
  await button(page, 'Previous page').click()
  await untilListed(100)

  await button(page, 'New key').click()
  await page.getByRole('textbox', { name: 'Key', exact: true }).fill(keys[7]!)
  await button(page, 'Continue').click()
  await page.getByText('This key has a value already').waitFor()
})
