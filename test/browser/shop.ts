/** Runs examples/shop from the sources, for its test and its picture. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { FrameLocator, Page } from 'playwright-core'
import { withSources } from '../support/sources.ts'
import { program, TestProcess } from '../support/test-process.ts'
import { until, within } from '../support/wait.ts'

const root = join(import.meta.dirname, '..', '..')
const example = join(root, 'examples', 'shop')

/** Copies the example into `directory`, and starts it. The data of its nodes is in `directory` too. */
export function startShop(directory: string): TestProcess {
  writeFileSync(join(directory, 'package.json'), '{"type":"module"}')
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  for (const name of readdirSync(example)) {
    const text = withSources(readFileSync(join(example, name), 'utf8'), [])
      .replace('../../dist/main.js', program)
      // On a busy machine, a request can take longer than the default time limit.
      .replace('connect({ ', 'connect({ timeoutMs: 20_000, ')
    writeFileSync(join(directory, name), text)
  }
  return new TestProcess([process.execPath, join(directory, 'main.ts')], { env: { PORT: '0', TMPDIR: directory } })
}

/** Opens the page with both sites, once the example is ready. */
export async function openShop(page: Page, shop: TestProcess): Promise<{ east: ShopFrame; west: ShopFrame }> {
  const line = await within('the shop is open', shop.nextLine(), shop.waiting())
  assert.ok(line !== undefined, shop.stderr)
  await page.goto(line.replace('The shop is open: ', ''))
  return { east: new ShopFrame(page, 'East'), west: new ShopFrame(page, 'West') }
}

/** Also waits until the west has noticed the cut. An earlier payment would have an unknown outcome. */
export async function cutLink(page: Page, shop: TestProcess): Promise<void> {
  const start = shop.stderr.length
  await page.getByRole('button', { name: 'Disconnect' }).click()
  await page.getByRole('button', { name: 'Reconnect' }).waitFor()
  const isNoticed = (): boolean => /n2 member\.(suspected|down)/.test(shop.stderr.slice(start))
  await until('the west notices the cut', isNoticed, shop.waiting())
}

/** The shop of one site. */
export class ShopFrame {
  readonly #frame: FrameLocator

  constructor(page: Page, title: string) {
    this.#frame = page.frameLocator(`iframe[title=${title}]`)
  }

  async click(...buttons: readonly string[]): Promise<void> {
    for (const name of buttons) await this.#frame.getByRole('button', { name }).click()
  }

  /** Returns the shop's message about the payment. */
  async pay(): Promise<string> {
    await this.click('Pay')
    return this.#frame.locator('#message:not(.busy, :empty)').innerText()
  }

  /** Waits for a message that is not an error. */
  says(text: string): Promise<void> {
    return this.#frame.locator('#message:not(.refused)', { hasText: text }).waitFor()
  }

  /** Waits for the likes of apple, pear and plum, the cart and the balance: `1 0 0 | 2 × pear | €30`. */
  async shows(expected: string): Promise<void> {
    const textsOf = (selector: string) => this.#frame.locator(selector).allInnerTexts()
    let shown = ''
    const isShown = async (): Promise<boolean> => {
      const [likes, lines, balance] = await Promise.all(
        ['#products span', '#cart span:visible', '#balance'].map(textsOf),
      )
      shown = `${likes!.join(' ')} | ${lines!.join(', ') || 'empty'} | ${balance}`
      return shown === expected
    }
    await until(`the shop shows ${expected}`, isShown, { explain: () => `It shows ${shown}` })
  }
}
