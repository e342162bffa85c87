/** What was typed stays, and stays guarded, while the page or the store changes around it. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { submitLogin } from './browser.ts'
import { browserTest } from './browser-test.ts'
import { admin } from './console-cluster.ts'
import { answer, assertValue, button, untilInView } from './screens.ts'

const box = (page: Page, name = 'Value') => page.getByRole('textbox', { name, exact: true })
const question = (page: Page) => page.getByRole('dialog', { name: 'Discard what you have typed?' })

browserTest('Console: the question ends when the user takes the navigation back (nightly)', async (fixture) => {
  const { page, open, node } = fixture
  await open('/#/ring')
  await page.goto(`${node.origin}/#/keys?key=stays&new=1`)
  await box(page).fill('7')
  await page.evaluate('history.back()')
  await question(page).waitFor()
  await page.evaluate('history.forward()')
  await question(page).waitFor({ state: 'detached' })
  await assertValue(box(page), '7')
})

browserTest('Console: the question ends when a save that was under way arrives (nightly)', async (fixture) => {
  const { page, open, node } = fixture
  await node.json('PUT', '/v1/kv/default/slow', '1')
  await open('/#/keys?key=slow')
  await button(page, 'Edit').click()
  await box(page).fill('2')
  await page.route(/ttl=none/, (route) =>
    question(page)
      .waitFor()
      .then(() => route.continue()),
  )
  await button(page, 'Save').click()
  await page.getByRole('link', { name: 'Buckets' }).click()
  await page.getByRole('heading', { name: 'Buckets', level: 1 }).waitFor()
  assert.equal(await node.json('GET', '/v1/kv/default/slow'), 2)
})

browserTest('Console: the forms of a merging key outlast its expiry and a new type (nightly)', async (fixture) => {
  const { page, open, node } = fixture
  const path = '/v1/kv/changing/key'
  await node.json('PUT', '/v1/buckets/changing', { conflict: 'merge' })
  await node.json('PATCH', path, { add: ['a'] })
  await open('/#/keys?bucket=changing&key=key')
  await box(page, 'Member').fill('typed')
  await box(page, 'Time to live').fill('2h')
  await node.json('DELETE', path)
  await page.getByText('This key has no value').waitFor()
  assert.equal(await box(page, 'Time to live').count(), 1)
  await node.json('POST', `${path}?increment=5`)
  await box(page, 'Amount').waitFor()
  await assertValue(box(page, 'Member'), 'typed')
  await assertValue(box(page, 'Time to live'), '2h')
  await button(page, 'Add member').click()
  await untilInView(page.locator('form').getByRole('alert'))
  assert.equal(await node.json('GET', path), 5)
  await node.json('DELETE', '/v1/buckets/changing')
})

browserTest('Console: an editor follows its bucket, which is deleted and created again (nightly)', async (fixture) => {
  const { page, open, node } = fixture
  await node.json('PUT', '/v1/buckets/reborn', {})
  await open('/#/keys?bucket=reborn&key=key&new=1')
  await box(page).fill('1')
  await node.json('DELETE', '/v1/buckets/reborn')
  await untilInView(page.getByText('This bucket was deleted'))
  await node.json('PUT', '/v1/buckets/reborn', { conflict: 'lww' })
  await node.json('PUT', '/v1/kv/reborn/key', '2')
  await page.getByText('This bucket was deleted').waitFor({ state: 'detached' })
  await assertValue(box(page), '1')
  await button(page, 'Save').click()
  await page.getByText('Your value was not saved').waitFor()
  assert.equal(await node.json('GET', '/v1/kv/reborn/key'), 2)
  await node.json('DELETE', '/v1/buckets/reborn')
})

for (const action of ['Edit', 'Delete']) {
  browserTest(`Console: a late read does not change what ${action} acts on (nightly)`, async ({ page, open, node }) => {
    const path = `/v1/kv/strong/late${action}`
    await node.json('PUT', path, '1')
    await open(`/#/keys?bucket=strong&key=late${action}`)
    await button(page, action).waitFor()
    const [asked, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    await page.route(/siblings=all/, async (route) => {
      asked.resolve()
      await released.promise
      await route.continue()
    })
    await node.json('PUT', path, '2')
    await asked.promise
    await button(page, action).click()
    if (action === 'Edit') await box(page).fill('3')
    const read = page.waitForResponse(/siblings=all/)
    released.resolve()
    await (await read).finished()
    await button(page, action === 'Edit' ? 'Save' : 'Delete key').click()
    await page.getByText(action === 'Edit' ? 'Your value was not saved' : 'Their value was not deleted').waitFor()
    assert.equal(await node.json('GET', path), 2)
  })
}

browserTest('Console: a merged value stays guarded after Keep is cancelled (nightly)', async ({ page, open, node }) => {
  const { headers } = await node.request('PUT', '/v1/kv/default/guarded', '[]')
  for (const value of ['[1]', '[2]'])
    await node.json('PUT', '/v1/kv/default/guarded', value, { 'sunwise-context': String(headers['sunwise-context']) })
  await open('/#/keys?key=guarded')
  await box(page, 'Merged value').fill('[3]')
  await button(page, 'JSON').click()
  await button(page, 'Keep sibling 1').click()
  await page.getByRole('dialog').getByText('What you have typed is discarded').waitFor()
  await button(page, 'Cancel').click()
  await page.getByRole('link', { name: 'Buckets' }).click()
  await answer(page, 'Keep editing')
  await assertValue(box(page, 'Merged value'), '[3]')
})

browserTest('Console: the end of a session hides a dialog and a secret from others (nightly)', async (fixture) => {
  const { page, open, node } = fixture
  const login = { user: 'leaver', password: 'password of the leaver' }
  const endSession = async (): Promise<void> => {
    await node.json('PUT', '/v1/users/leaver/password', { password: login.password })
    await untilInView(page.getByText('Your session has expired'))
  }
  await node.json('PUT', '/v1/users/leaver', { role: 'admin', password: login.password })
  await open('/#/users', login)
  await button(page, 'New token').click()
  await box(page, 'Description').fill('typed')
  await endSession()
  // If the login closed even for a moment, the next key would reach the dialog behind it.
  const cover = page.getByRole('dialog', { name: 'Log in' })
  await cover.evaluate((dialog) => dialog.addEventListener('cancel', () => dialog.setAttribute('data-left', '')))
  for (let press = 0; press < 3; press++) await page.keyboard.press('Escape')
  await untilInView(page.getByText('Your session has expired'))
  assert.equal(await cover.getAttribute('data-left'), null)
  await submitLogin(page, login)
  await assertValue(box(page, 'Description'), 'typed')
  await button(page, 'Create token').click()
  await page.getByText('was changed or created again meanwhile').waitFor()
  await button(page, 'Create token').click()
  await box(page, 'Token').waitFor()
  await endSession()
  await submitLogin(page, admin)
  await button(page, 'Edit leaver').waitFor()
  assert.equal(await box(page, 'Token').count(), 0)
  await node.json('DELETE', '/v1/users/leaver')
})
