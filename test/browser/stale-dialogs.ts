/** The dialogs for buckets, users and tokens: a state that is gone, wrong inputs, and late responses. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { until } from '../support/wait.ts'
import { browserTest } from './browser-test.ts'
import { answer, assertValue, button, screenTest, untilInView } from './screens.ts'

const password = 'password of the clerk'
const field = (page: Page, label: string) => page.getByRole('dialog').getByLabel(label, { exact: true })

/** Presses a button, and waits until the dialog shows this error. */
async function refused(page: Page, name: string, error: RegExp): Promise<void> {
  await button(page, name).click()
  await untilInView(page.getByRole('dialog').getByRole('alert').filter({ hasText: error }))
}

/** Presses a button, and waits until this error stands beside the field. */
async function refusedAt(page: Page, name: string, label: string, error: RegExp): Promise<void> {
  await button(page, name).click()
  await untilInView(page.locator(`.field[data-label="${label}"]`).getByRole('alert').filter({ hasText: error }))
}

async function accepted(page: Page, name: string): Promise<void> {
  await button(page, name).click()
  await page.getByRole('dialog').waitFor({ state: 'detached' })
}

screenTest('a dialog does not act on a bucket that is gone', async ({ page, open, node, screen }) => {
  const name = `stale-${screen}`
  const path = `/v1/buckets/${name}`
  const card = page.locator(`section[aria-label="${name}"]`)
  await node.json('PUT', path, { conflict: 'merge' })
  await open('/#/buckets')
  await button(page, `Edit ${name}`).click()
  await field(page, 'Time to live').fill('7d')
  await node.json('DELETE', path)
  await card.waitFor({ state: 'detached' })
  await refused(page, 'Save changes', /no longer exists/)
  assert.equal((await node.request('GET', path)).status, 404)

  await node.json('PUT', path, { consistency: 'strong' })
  await card.waitFor()
  await refused(page, 'Save changes', /created again meanwhile. It is now: strong/)
  assert.partialDeepStrictEqual(await node.json('GET', path), { ttl: null })
  await page.getByRole('dialog').getByText('There are no siblings').waitFor()
  await assertValue(field(page, 'Time to live'), '7d')
  await accepted(page, 'Save changes')
  assert.partialDeepStrictEqual(await node.json('GET', path), { consistency: 'strong', ttl: '7d' })

  await card.getByText('Values expire after 7d').waitFor()
  await button(page, `Delete ${name}`).click()
  await page.getByRole('dialog').getByRole('textbox').fill(name)
  await node.json('DELETE', path)
  await node.json('PUT', path, { consistency: 'strong', ttl: '7d' })
  await refused(page, 'Delete bucket', /created again/)
  assert.equal((await node.request('GET', path)).status, 200)
  await accepted(page, 'Delete bucket')
  assert.equal((await node.request('GET', path)).status, 404)
})

screenTest('a dialog does not act on a user that is gone', async ({ page, open, node, screen }) => {
  const name = `clerk-${screen}`
  const path = `/v1/users/${name}`
  const row = page.locator('table[aria-label=Users] tr', { hasText: name })
  const stored = () => node.json('GET', '/v1/backup/users')
  /** Another admin replaces the user, and the list behind the dialog shows that. */
  const refusedAfter = async (role: string, rights: string, submit: string): Promise<void> => {
    await node.json('DELETE', path)
    await node.json('PUT', path, { role, password })
    await row.getByText(rights).waitFor()
    const before = await stored()
    await refused(page, submit, new RegExp(`It may now ${rights}`))
    assert.deepEqual(await stored(), before)
  }
  await open('/#/users')
  await button(page, 'New user').click()
  await field(page, 'Name').fill(name)
  await field(page, 'Password').fill('another password')
  await node.json('PUT', path, { role: 'monitor', password })
  await refusedAt(page, 'Create user', 'Name', /exists already/)
  await button(page, 'Cancel').click()

  await button(page, `Set password of ${name}`).click()
  await field(page, 'New password').fill('another password')
  await refusedAfter('read', 'read the keys', 'Set password')
  await assertValue(field(page, 'New password'), 'another password')
  await button(page, 'Cancel').click()

  await button(page, 'New token').click()
  await page.getByRole('dialog').getByRole('combobox').selectOption(name)
  await refusedAfter('admin', 'do everything', 'Create token')
  await page.getByText('the token may do everything').waitFor()
  await button(page, 'Cancel').click()

  await button(page, `Remove ${name}`).click()
  await refusedAfter('monitor', 'see the status', 'Remove user')
  await button(page, 'Cancel').click()

  await button(page, `Edit ${name}`).click()
  await page.getByRole('dialog').getByLabel('Role').selectOption('write')
  await refusedAfter('read', 'read the keys', 'Save changes')
  await assertValue(page.getByRole('dialog').getByLabel('Role'), 'write')
  await node.json('DELETE', path)
  await row.waitFor({ state: 'detached' })
  await refused(page, 'Save changes', /no longer exists/)
})

screenTest('a wrong input of a bucket or a user is named beside its field', async ({ page, open, node, screen }) => {
  const name = `inputs-${screen}`
  const largest = 'Largest value, in bytes'
  const tryInputs = async (submit: string, rows: readonly (readonly [string, string, RegExp, string])[]) => {
    for (const [label, wrong, error, right] of rows) {
      await field(page, label).fill(wrong)
      await refusedAt(page, submit, label, error)
      await field(page, label).fill(right)
    }
  }
  await node.json('PUT', `/v1/buckets/${name}`, { ttl: '1h', valueBytesMax: 10 })
  await open('/#/buckets')
  await button(page, 'New bucket').click()
  await tryInputs('Create bucket', [
    ['Name', 'my bucket', /A name has/, ''],
    ['Name', name, /exists already/, ''],
  ])
  await button(page, 'Cancel').click()
  await button(page, `Edit ${name}`).click()
  await tryInputs('Save changes', [
    ['Time to live', ' ', /Enter/, 'None'],
    [largest, '64kb', /whole number/, ''],
    [largest, '0', /whole number/, ''],
    [largest, '999999999', /whole number/, ''],
  ])
  await accepted(page, 'Save changes')
  const { buckets } = await node.json<{ buckets: object[] }>('GET', '/v1/backup/buckets')
  assert.partialDeepStrictEqual(buckets, [{ name, ttl: null, valueBytesMax: null }])
  await node.json('DELETE', `/v1/buckets/${name}`)

  await page.getByRole('link', { name: 'Users' }).click()
  await button(page, 'New user').click()
  await tryInputs('Create user', [
    ['Name', 'my user', /A name has/, name],
    ['Password', `${password} `, /white space/, password],
  ])
  await page.getByLabel('Applies to').selectOption('some')
  await refusedAt(page, 'Create user', 'Applies to', /Tick at least one bucket/)
})

browserTest(
  'Console: shows the secret of a token that arrives after its dialog was left (nightly)',
  async (fixture) => {
    const { page, open } = fixture
    await open('/#/users')
    const leaveByEscape = async (): Promise<void> => {
      await page.keyboard.press('Escape')
      await answer(page, 'Discard')
    }
    const leavePage = async (): Promise<void> => {
      await button(page, 'Cancel').click()
      await page.getByRole('link', { name: 'Buckets' }).click()
    }
    for (const leave of [leaveByEscape, leavePage]) {
      await button(page, 'New token').click()
      await field(page, 'Description').fill('late')
      const held = Promise.withResolvers<void>()
      await page.route('**/v1/tokens', async (route) => {
        if (route.request().method() === 'POST') await held.promise
        await route.continue()
      })
      await button(page, 'Create token').click()
      await leave()
      await page.getByRole('dialog').waitFor({ state: 'detached' })
      held.resolve()
      assert.match(await field(page, 'Token').inputValue(), /^sunwise_/)
      await accepted(page, 'Close')
    }
  },
)

browserTest('Console: says that a new bucket needs a majority of the nodes (nightly)', async (fixture) => {
  const { page, open, cluster, node } = fixture
  const others = cluster.nodes.slice(1)
  await open('/#/buckets')
  await button(page, 'New bucket').click()
  await field(page, 'Name').fill('no-quorum')
  await Promise.all(others.map((other) => other.process.kill()))
  try {
    const isCutOff = async () => (await node.request('GET', '/v1/buckets/no-quorum')).status === 503
    await until('the node notices', isCutOff)
    await refused(page, 'Create bucket', /needs 2 of 3 voters, and this node cannot reach/)
  } finally {
    await Promise.all(others.map((other) => other.restart()))
    await cluster.untilHealthy()
  }
})
