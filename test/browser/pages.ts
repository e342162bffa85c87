/** What holds for every page. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { until } from '../support/wait.ts'
import { browserTest } from './browser-test.ts'
import { crowd, layoutFaults, views } from './crowded-console.ts'

/** The title of each page, and a text that it shows when its data has arrived. */
const pages = {
  Overview: 'db3',
  Load: 'db3',
  Ring: 'db3',
  Keys: 'pages:',
  Members: 'db3',
  Buckets: 'default',
  Users: 'admin',
}

async function untilShown(page: Page, title: string, text: string): Promise<void> {
  const main = page.getByRole('main')
  await main.getByRole('heading', { name: title, level: 1 }).waitFor()
  await main.getByText(text).filter({ visible: true }).first().waitFor()
}

browserTest('Console: the keyboard opens every page, and all of them load under 80 KB (nightly)', async (fixture) => {
  const { node, page, open } = fixture
  await node.json('PUT', '/v1/kv/default/pages:one', 'one')
  const sizes: Promise<number>[] = []
  page.on('requestfinished', (request) => {
    if (request.resourceType() !== 'fetch') sizes.push(request.sizes().then((sent) => sent.responseBodySize))
  })
  await open('/')
  assert.deepEqual(await page.getByRole('navigation').getByRole('link').allInnerTexts(), Object.keys(pages))
  for (const [title, text] of Object.entries(pages)) {
    const focused = page.getByRole('navigation').locator(':focus', { hasText: title })
    for (let presses = 0; presses < 20 && (await focused.count()) === 0; presses++)
      await page.keyboard.press('Shift+Tab')
    await page.keyboard.press('Enter')
    if (title === 'Keys')
      await page
        .getByLabel('Prefix')
        .fill('pages:')
        .then(() => page.keyboard.press('Enter'))
    await untilShown(page, title, text)
    assert.equal(await page.title(), `${title} · Sunwise`)
    assert.deepEqual(await page.getByRole('alert').allInnerTexts(), [], title)
    const controls = await page.getByRole('main').ariaSnapshot()
    assert.doesNotMatch(controls, /^ *- (button|link|textbox|searchbox|combobox|checkbox)(:| \[|$)/m, 'All have a name')
    await page.getByRole('main').focus()
  }
  const bytes = (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0)
  assert.ok(bytes > 10_000 && bytes < 80_000, `${bytes} bytes`)
})

browserTest('Console: every page has an address, and fits a phone (nightly)', async ({ node, page, open }) => {
  await node.json('PUT', `/v1/kv/default/pages:${'long'.repeat(50)}`, 'long'.repeat(500))
  await page.setViewportSize({ width: 360, height: 700 })
  await open('/')
  const places = Object.entries(pages).map(([title, text]) => [`${title.toLowerCase()}?prefix=pages:`, title, text])
  places.push([`keys?key=pages:${'long'.repeat(50)}`, 'Keys', 'Replicas'])
  for (const [address, title, text] of places) {
    await page.goto(`${node.origin}/#/${address}`)
    await untilShown(page, title!, text!)
    assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 360, `${address} scrolls sideways`)
    for (const link of await page.getByRole('navigation').getByRole('link').all()) {
      const { x, y, width, height } = (await link.boundingBox())!
      assert.ok(x >= 0 && x + width <= 361 && y >= 0 && y + height <= 701, 'The navigation is on the screen')
    }
  }
})

browserTest('Console: every page fits 320, 800 and 1366 pixels with long names (nightly)', async (fixture) => {
  const { node, page, open } = fixture
  await using _ = await crowd(node, page)
  await open('/')
  for (const [name, [address, text]] of Object.entries(views)) {
    await page.goto(`${node.origin}/#/${address}`)
    await page.getByRole('main').getByText(text).filter({ visible: true }).first().waitFor()
    for (const width of [320, 800, 1366]) {
      await page.setViewportSize({ width, height: 657 })
      if (name === 'overview') await page.getByRole('slider', { name: 'Memory' }).hover()
      // The browser reports the new size before it draws the next frame.
      await page.evaluate('new Promise(requestAnimationFrame)')
      assert.deepEqual(await layoutFaults(page), [], `${name} at ${width} pixels`)
    }
    if (name === 'ring') await page.locator('.ring').getByText('sunwise-1', { exact: true }).first().waitFor()
  }
})

browserTest('Console: Load says what a monitor may not see (nightly)', async ({ node, page, open }) => {
  const login = { user: 'load-monitor', password: 'password of the monitor' }
  await node.json('PUT', '/v1/buckets/idle', {})
  await node.json('PUT', `/v1/users/${login.user}`, { role: 'monitor', buckets: ['idle'], password: login.password })
  await node.json('PUT', '/v1/kv/default/pages:busy', 'busy')
  await open('/#/load', login)
  await page.getByText('Your role may not see keys').waitFor()
  assert.equal(await page.getByText('No requests', { exact: true }).count(), 0)
  await page.getByText('Your role may not see the requests of other users').waitFor()
  await page.getByText('No requests in the buckets that you may see').waitFor()
  await node.json('DELETE', `/v1/users/${login.user}`)
  await node.json('DELETE', '/v1/buckets/idle')
})

browserTest('Console: the theme follows the system until the user chooses one (nightly)', async ({ page, open }) => {
  const untilBackground = (theme: 'light' | 'dark') =>
    until(`the page is ${theme}`, async () => {
      const color = await page.evaluate<string>('getComputedStyle(document.body).backgroundColor')
      return Number(/\d+/.exec(color)![0]) > 128 === (theme === 'light')
    })
  await open('/')
  await untilBackground('light')
  await page.emulateMedia({ colorScheme: 'dark' })
  await untilBackground('dark')
  await page.getByRole('button', { name: 'Light theme' }).click()
  await page.reload()
  await page.getByRole('button', { name: 'Dark theme' }).waitFor()
  await untilBackground('light')
})
