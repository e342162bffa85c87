/**
 * Takes the picture of examples/shop while its link is cut. It needs `chromium`.
 *
 *   node docs/scripts/shop-screenshot.ts [DIRECTORY]
 */
import { join } from 'node:path'
import { launchBrowser } from '../../test/browser/browser.ts'
import { cutLink, openShop, startShop } from '../../test/browser/shop.ts'
import { temporaryDirectory } from '../../test/support/temporary-directory.ts'

const path = join(process.argv[2] ?? join(import.meta.dirname, '..', 'images'), 'shop.png')

await using shop = startShop(temporaryDirectory())
await using browser = await launchBrowser()
const page = await browser.newPage({ viewport: { width: 1120, height: 672 } })
const { east, west } = await openShop(page, shop)

await east.click('Like apple', 'Add apple')
await west.shows('1 0 0 | 1 × apple | €30')
await cutLink(page, shop)
await east.click('Like apple', 'Like apple', 'Like plum', 'Add plum', 'Add plum')
await west.click('Like apple', 'Like pear', 'Like pear', 'Add pear')
await east.shows('3 0 1 | 1 × apple, 2 × plum | €30')
await west.shows('2 2 0 | 1 × apple, 1 × pear | €30')
await west.pay()
await page.mouse.move(0, 0)
await page.screenshot({ path, animations: 'disabled' })
console.log(path)
await shop.stop()
