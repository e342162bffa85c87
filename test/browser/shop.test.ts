/** Drives examples/shop as its README tells a visitor to. */
import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import { test } from 'node:test'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { chromiumPath, launchBrowser } from './browser.ts'
import { cutLink, openShop, startShop } from './shop.ts'

const skip = chromiumPath === undefined && 'chromium is not installed'
const refusal = 'This site cannot reach the home of your balance. Nothing was charged.'

test('Shop: likes and cart add up after a cut, and only the home takes payments (nightly)', { skip }, async (t) => {
  const directory = temporaryDirectory(t)
  await using shop = startShop(directory)
  await using browser = await launchBrowser()
  const page = await browser.newPage()
  page.setDefaultTimeout(60_000)
  const errors: Error[] = []
  page.on('pageerror', (error) => errors.push(error))
  const { east, west } = await openShop(page, shop)
  const bothShow = (expected: string) => Promise.all([east.shows(expected), west.shows(expected)])

  await east.click('Like apple', 'Add plum')
  await bothShow('1 0 0 | 1 × plum | €30')

  await cutLink(page, shop)
  await west.click('Like apple', 'Like pear', 'Add plum', 'Add pear')
  await west.shows('2 1 0 | 1 × pear, 2 × plum | €30')
  assert.equal(await west.pay(), refusal)
  // The payment removes the one plum that the east has seen.
  assert.equal(await east.pay(), 'Paid. Thank you!')
  await east.click('Like apple', 'Like apple', 'Add pear')
  await east.shows('3 0 0 | 1 × pear | €28')
  await west.shows('2 1 0 | 1 × pear, 2 × plum | €30')

  await page.getByRole('button', { name: 'Reconnect' }).click()
  await bothShow('4 1 0 | 2 × pear, 1 × plum | €28')
  await west.says('This site reaches the home of your balance again. Nothing was charged.')
  assert.equal(await west.pay(), 'Paid. Thank you!')
  await bothShow('4 1 0 | empty | €18')

  await east.click('Add apple', ...new Array<string>(5).fill('Add pear'))
  await east.shows('4 1 0 | 1 × apple, 5 × pear | €18')
  await east.click('Remove apple')
  await east.shows('4 1 0 | 5 × pear | €18')
  assert.equal(await east.pay(), 'Your balance is too low. Nothing was charged.')
  await bothShow('4 1 0 | 5 × pear | €18')

  for (const width of [390, 1120]) {
    await page.setViewportSize({ width, height: 800 })
    for (const name of ['East', 'West']) {
      const label = (await page.getByRole('heading', { name: new RegExp(`^${name}`) }).boundingBox())!
      const frame = (await page.getByTitle(name).boundingBox())!
      const gap = frame.y - label.y - label.height
      assert.ok(label.x === frame.x && gap >= 0 && gap < 30, `${name} is named above its shop at ${width} px`)
    }
  }
  assert.deepEqual(errors, [])

  assert.equal((await shop.stop()).code, 0, shop.stderr)
  assert.deepEqual(globSync('sunwise-shop-*', { cwd: directory }), [], 'the data is deleted')
})
