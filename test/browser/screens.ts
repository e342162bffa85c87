/** Runs a test of the console on a small laptop and on a phone. */
import assert from 'node:assert/strict'
import type { Locator, Page } from 'playwright-core'
import { until } from '../support/wait.ts'
import { type BrowserFixture, browserTest } from './browser-test.ts'

const screens = { laptop: { width: 1366, height: 657 }, phone: { width: 390, height: 664 } }

/** The runs share a cluster, so `body` puts `screen` into the names that it creates. */
export function screenTest(title: string, body: (fixture: BrowserFixture & { screen: string }) => Promise<void>) {
  for (const [screen, size] of Object.entries(screens)) {
    browserTest(`Console: ${title}, on a ${screen} (nightly)`, async (fixture) => {
      await fixture.page.setViewportSize(size)
      await body({ ...fixture, screen })
    })
  }
}

export const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })

/** Waits until the user sees the element without scrolling, and nothing covers it. */
export async function untilInView(locator: Locator): Promise<void> {
  await locator.waitFor()
  const isSeen = () =>
    locator.evaluate((element) => {
      const { left, top, right, bottom } = element.getBoundingClientRect()
      const middle = (left + right) / 2
      const at = (y: number) => element.ownerDocument.elementFromPoint(middle, y)
      return [top + 2, bottom - 2].every((y) => element.contains(at(y)))
    })
  await until(`${locator} is in view`, isSeen)
}

/** Clicks twice at one place, as a person does who is slow enough for the page to change in between. */
export async function slowDoubleClick(locator: Locator, between: () => Promise<unknown>): Promise<void> {
  await locator.click()
  await between()
  const { mouse } = locator.page()
  await mouse.down({ clickCount: 2 })
  await mouse.up({ clickCount: 2 })
}

/** Checks that the console asks before it discards a draft, and gives this answer. */
export async function answer(page: Page, choice: 'Discard' | 'Keep editing'): Promise<void> {
  const question = page.getByRole('dialog', { name: 'Discard what you have typed?' })
  await untilInView(question.getByRole('heading'))
  await question.getByRole('button', { name: choice }).click()
  await question.waitFor({ state: 'detached' })
}

export async function assertValue(locator: Locator, text: string): Promise<void> {
  assert.equal(await locator.inputValue(), text)
}
