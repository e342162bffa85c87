/** The console follows nodes that die, return and join, without a reload. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { until } from '../support/wait.ts'
import { browserTest } from './browser-test.ts'

const nodeIn = (page: Page, name: string, liveness: 'up' | 'down') =>
  page.locator(`[data-node=${name}][data-liveness=${liveness}]`)
const partitions = (page: Page, state: string, count: 'all' | 'some') =>
  page.locator(`[data-state=${state}]${count === 'all' ? '[data-count="1024"]' : ':not([data-count="0"])'}`)
const goTo = (page: Page, name: string) => page.getByRole('navigation').getByRole('link', { name }).click()

browserTest('Console: a killed node shows within three seconds, and so does its return (nightly)', async (fixture) => {
  const { t, cluster, page, open } = fixture
  const victim = cluster.nodes[2]!
  await cluster.untilHealthy()
  await open('/#/ring')
  await partitions(page, 'healthy', 'all').waitFor()
  /** Returns how long the page takes to show this. */
  const msUntil = async (liveness: 'up' | 'down'): Promise<number> => {
    const startMs = performance.now()
    // Locators look only twice a second.
    await until(`the page shows that the node is ${liveness}`, () => nodeIn(page, victim.name, liveness).isVisible())
    return Math.round(performance.now() - startMs)
  }
  await victim.process.kill()
  try {
    const downMs = await msUntil('down')
    t.diagnostic(`down after ${downMs} ms`)
    assert.ok(downMs < 3000, `${downMs} ms`)
    await partitions(page, 'degraded', 'some').waitFor()
    await goTo(page, 'Overview')
    await page.getByRole('region', { name: 'Status' }).getByText(`${victim.name} is down`).waitFor()
    await page.getByRole('table', { name: 'Nodes' }).getByText('eviction waits').waitFor()
    await page.locator('.event', { hasText: victim.name }).filter({ hasText: 'member.down' }).first().waitFor()
    await goTo(page, 'Ring')
  } finally {
    await victim.restart()
  }
  const upMs = await msUntil('up')
  t.diagnostic(`up after ${upMs} ms`)
  assert.ok(upMs < 3000, `${upMs} ms`)
  await partitions(page, 'healthy', 'all').waitFor()
})

browserTest('Console: the ring shows data that moves to a new node (nightly)', async ({ cluster, page, open }) => {
  await open('/#/ring')
  await partitions(page, 'healthy', 'all').waitFor()
  const { name } = await cluster.addNode()
  await partitions(page, 'moving', 'some').waitFor()
  await page.getByText(`${name} is joining`).first().waitFor()
  // The first partitions have arrived. The whole move would take most of a minute.
  await nodeIn(page, name, 'up')
    .getByText(/^[1-9]\d* → 768 partitions$/)
    .waitFor()
  await page.getByText(/\d of 768 partitions/).waitFor()
})
