/** The pages for members, buckets and users. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { browserTest } from './browser-test.ts'
import { authorizationOf } from './console-cluster.ts'

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })

browserTest(
  'Console: says what a bucket guarantees, and creates, changes and deletes it (nightly)',
  async ({ page, open, node }) => {
    const dialog = page.getByRole('dialog')
    const stored = async () => {
      const { r, ttl, conflict } = await node.json<Record<string, unknown>>('GET', '/v1/buckets/views')
      return { r, ttl, conflict }
    }
    await open('/#/buckets')
    await button(page, 'New bucket').click()
    await dialog.getByText('A read sees every write that was acknowledged before it').waitFor()
    await dialog.getByLabel('Read level').selectOption({ label: 'one' })
    await dialog.getByText('A read may miss an acknowledged write').waitFor()
    await dialog.getByLabel('Concurrent writes').selectOption({ label: 'Last write wins' })
    await dialog.getByLabel('Name', { exact: true }).fill('default')
    await page.keyboard.press('Enter')
    await dialog.getByText('A bucket with this name exists already').waitFor()
    await dialog.getByLabel('Name', { exact: true }).fill('views')
    await page.keyboard.press('Enter')
    await button(page, 'Edit views').click()
    assert.deepEqual(await stored(), { r: 'one', ttl: null, conflict: 'lww' })

    await node.json('PUT', '/v1/buckets/views', { r: 'all' })
    await dialog.getByLabel('Time to live').fill('7d')
    await dialog.getByLabel('Redis MULTI, MSET and RENAME across slots').selectOption({ label: 'Run step by step' })
    await button(page, 'Save changes').click()
    await dialog.getByText('It is now: available, r = all').waitFor()
    await button(page, 'Save changes').click()
    await dialog.waitFor({ state: 'detached' })
    await page.getByRole('region', { name: 'views' }).getByText('Values expire after 7d').waitFor()
    await page.getByRole('region', { name: 'views' }).getByText('non-atomic MULTI').waitFor()
    assert.deepEqual(await stored(), { r: 'all', ttl: '7d', conflict: 'lww' })

    await button(page, 'Delete views').click()
    await button(page, 'Delete bucket').click()
    await dialog.getByText('Type views to delete this bucket').waitFor()
    await dialog.getByRole('textbox').fill('views')
    await button(page, 'Delete bucket').click()
    await page.getByRole('region', { name: 'views' }).waitFor({ state: 'detached' })
    assert.equal((await node.request('GET', '/v1/buckets/views')).status, 404)

    assert.equal(await button(page, 'Delete strong').count(), 0)
    await button(page, 'New bucket').click()
    await dialog.getByLabel('Concurrent writes').selectOption({ label: 'Last write wins' })
    await dialog.getByLabel('Consistency').selectOption({ label: 'Strong' })
    await dialog.getByText('There are no siblings').waitFor()
    await dialog.getByLabel('Name', { exact: true }).fill('exact')
    await page.keyboard.press('Enter')
    await page.getByRole('region', { name: 'exact' }).getByText('strong', { exact: true }).waitFor()
    await node.json('DELETE', '/v1/buckets/exact')

    await node.json('PUT', '/v1/buckets/merged', { conflict: 'merge' })
    await page.reload()
    const merged = page.getByRole('region', { name: 'merged' })
    await merged.getByText('values up to 128 KiB').waitFor()
    await merged.getByText('a put up to 512 KiB').waitFor()
    await node.json('DELETE', '/v1/buckets/merged')
  },
)

browserTest('Console: manages a user, and shows its token only once (nightly)', async ({ page, open, node }) => {
  const dialog = page.getByRole('dialog')
  const login = { user: 'shop@example', password: 'password of the shop' }
  const statusOf = async (authorization: string) =>
    (await node.request('PUT', '/v1/kv/default/by-shop', 'v', { authorization })).status
  await open('/#/users')
  await button(page, 'New user').click()
  await dialog.getByLabel('Name', { exact: true }).fill(login.user)
  await dialog.getByLabel('Password').fill(login.password)
  await dialog.getByLabel('Role').selectOption('write')
  await dialog.getByLabel('Applies to').selectOption('some')
  await dialog.getByRole('checkbox', { name: 'default' }).check()
  await dialog.getByText('May read, write and delete the keys of default').waitFor()
  // Another admin takes the name after the page has loaded the users.
  const path = `/v1/users/${encodeURIComponent(login.user)}`
  await node.json('PUT', path, { role: 'monitor', password: 'password of another' })
  await button(page, 'Create user').click()
  await dialog.getByText('A user with this name exists already').waitFor()
  await node.json('DELETE', path)
  await button(page, 'Create user').click()
  await dialog.waitFor({ state: 'detached' })
  await page.getByRole('cell', { name: 'read, write and delete the keys of default' }).waitFor()
  assert.equal(await statusOf(authorizationOf(login)), 204)

  await button(page, 'New token').click()
  await dialog.getByLabel('Description').fill('checkout')
  await dialog.getByRole('combobox').selectOption(login.user)
  await button(page, 'Create token').click()
  const token = await dialog.getByRole('textbox', { name: 'Token', exact: true }).inputValue()
  assert.equal(await statusOf(`Bearer ${token}`), 204)
  await page.keyboard.press('Escape')
  await dialog.waitFor({ state: 'detached' })
  const kept = await page.evaluate<string>('JSON.stringify([sessionStorage, localStorage, location.href])')
  assert.ok(!(kept + (await page.content())).includes(token))

  await button(page, `Edit ${login.user}`).click()
  await dialog.getByLabel('Role').selectOption('read')
  await button(page, 'Save changes').click()
  await page.getByRole('cell', { name: 'read the keys of default', exact: true }).waitFor()
  await button(page, 'Revoke checkout').click()
  assert.equal(await statusOf(`Bearer ${token}`), 403)
  await button(page, 'Revoke token').click()
  await button(page, `Remove ${login.user}`).click()
  assert.equal(await statusOf(`Bearer ${token}`), 401)
  await button(page, 'Remove user').click()
  await dialog.waitFor({ state: 'detached' })
  assert.equal(await statusOf(authorizationOf(login)), 401)
})

browserTest(
  'Console: lets a monitor change only its own password, and stay logged in (nightly)',
  async ({ page, open, node }) => {
    const login = { user: 'watcher', password: 'password of the watcher' }
    await node.json('PUT', `/v1/users/${login.user}`, { role: 'monitor', password: login.password })
    await open('/#/members', login)
    await page.getByRole('table', { name: 'Members' }).waitFor()
    assert.equal(await page.getByRole('main').getByRole('button').count(), 0)
    await page.getByRole('link', { name: 'Users' }).click()
    await button(page, 'Set password of watcher').click()
    await page.getByLabel('New password').fill('another password')
    await page.getByLabel('Your current password').fill('not the password')
    await page.keyboard.press('Enter')
    await page.getByRole('dialog').getByText('This password is wrong').waitFor()
    await page.getByLabel('Your current password').fill(login.password)
    // The old session is refused twice before the new one exists, which must not log the user out.
    await page.route('**/v1/sessions', async (route) => {
      for (let refusals = 0; refusals < 2; refusals++) await page.waitForResponse((each) => each.status() === 401)
      assert.equal(await page.getByRole('dialog', { name: 'Log in' }).count(), 0)
      await route.continue()
    })
    await page.keyboard.press('Enter')
    await page.getByRole('dialog').waitFor({ state: 'detached' })
    await page.reload()
    await button(page, 'New token').click()
    await page.getByLabel('Your current password').fill('another password')
    await button(page, 'Create token').click()
    await page.getByText('It is shown only this once').waitFor()
    const authorization = authorizationOf({ ...login, password: 'another password' })
    assert.equal((await node.request('GET', '/version', undefined, { authorization })).status, 200)
  },
)

browserTest('Console: shows the plan and the risks before members change (nightly)', async ({ page, open, node }) => {
  const dialog = page.getByRole('dialog')
  type Cluster = { members: { name: string; nodeId: string; state: string; weight: number }[] }
  const cluster = () => node.json<Cluster>('GET', '/v1/cluster')
  const third = async () => (await cluster()).members.find(({ name }) => name === 'db3')!
  await open('/#/members')
  await button(page, 'Remove db3').click()
  await dialog.getByText('Only 2 of 3 nodes would be left').waitFor()
  await dialog.getByText('only 2 copies instead of 3. One failure would stop the strong buckets').waitFor()
  await dialog.getByRole('row', { name: /db3 1,024 0/ }).waitFor()
  assert.ok(await button(page, 'Remove node').isDisabled())
  await dialog.getByLabel('I accept this risk').check()
  assert.ok(await button(page, 'Remove node').isEnabled())
  await page.keyboard.press('Escape')
  assert.equal((await third()).state, 'normal')

  await button(page, 'Replicas: 3').click()
  await dialog.getByLabel('Replicas of each key').selectOption('2')
  await dialog.getByText('drop from 3 to 2').waitFor()
  assert.ok(await button(page, 'Change replicas').isDisabled())
  await page.keyboard.press('Escape')

  await button(page, 'Heal after: 10m').click()
  await dialog.getByLabel('Heal after').fill('5s')
  await button(page, 'Change time').click()
  await dialog.getByRole('alert').getByText('Enter off, or a duration').waitFor()
  await dialog.getByLabel('Heal after').fill('1h')
  await button(page, 'Change time').click()
  await button(page, 'Heal after: 1h').waitFor()
  await node.json('POST', '/v1/cluster/heal-after', { healAfterMs: 600_000 })
  await button(page, 'Heal after: 10m').waitFor()

  await button(page, 'Adjust db3').click()
  await dialog.getByLabel('Weight').fill('1.01')
  await dialog.getByText('No risks found').waitFor()
  const { nodeId, weight } = await third()
  assert.equal(weight, 1)
  await button(page, 'Adjust node').click()
  await page.getByText('The change is committed').waitFor()
  assert.equal((await third()).weight, 1.01)
  await node.json('POST', '/v1/cluster/adjust', { nodeId, weight: 1 })
})
