/** The console has the users and the roles of the API. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { submitLogin } from './browser.ts'
import { browserTest } from './browser-test.ts'
import { admin } from './console-cluster.ts'

async function assertKeepsOnlySession(page: Page): Promise<string> {
  const kept = await page.evaluate<string[]>('Object.values(sessionStorage)')
  assert.match(kept.join(' '), /^Bearer sunwise_session\.\S+$/)
  return kept[0]!
}

browserTest('Console: a login outlasts a reload, but not a logout (nightly)', async ({ cluster, node, page }) => {
  const form = page.getByRole('heading', { name: 'Log in' })
  const ring = page.getByRole('heading', { name: 'Ring', level: 1 })
  await page.goto(`${node.origin}/#/ring`)
  await submitLogin(page, { ...admin, password: 'not the password' })
  await page.getByRole('alert').waitFor()
  assert.doesNotMatch(await page.innerText('body'), /db1/)

  await submitLogin(page, admin)
  await ring.waitFor()
  await page.reload()
  await ring.waitFor()
  const authorization = await assertKeepsOnlySession(page)
  // A load balancer may send each request to another node.
  for (const each of cluster.nodes) await each.json('GET', '/v1/me', undefined, { authorization })
  // Cookies would go to other ports of the host, and local storage outlasts the tab.
  assert.deepEqual(await page.context().storageState(), { cookies: [], origins: [] })
  assert.equal(page.url(), `${node.origin}/#/ring`)

  await page.getByRole('button', { name: 'Log out' }).click()
  await form.waitFor()
  assert.equal(await page.evaluate('sessionStorage.length'), 0)
  await page.reload()
  await form.waitFor()
})

browserTest('Console: a monitor sees no keys, and is logged out with its token (nightly)', async ({ node, page }) => {
  await node.json('PUT', '/v1/kv/default/login:secret', 'not for monitors')
  await node.json('PUT', '/v1/users/watcher', { role: 'monitor', password: 'password of the watcher' })
  const { id, token } = await node.json<{ id: string; token: string }>('POST', '/v1/tokens', { user: 'watcher' })
  await page.goto(`${node.origin}/#/keys?key=login:secret`)
  await page.getByText('Token', { exact: true }).click()
  await page.locator('input[name=token]').fill(token)
  await page.keyboard.press('Enter')
  await page.getByText('Your role does not allow this page').waitFor()
  await assertKeepsOnlySession(page)
  const navigation = page.getByRole('navigation')
  assert.equal(await navigation.getByRole('link', { name: 'Keys' }).count(), 0)
  await navigation.getByRole('link', { name: 'Members' }).click()
  await page.getByRole('table', { name: 'Members' }).waitFor()
  assert.equal(await page.getByRole('button', { name: /Remove|Add a node/ }).count(), 0)

  await node.json('DELETE', `/v1/tokens/${id}`)
  await page.getByText('no longer valid').waitFor()
  assert.doesNotMatch(await page.innerText('body'), /db1/)
})
