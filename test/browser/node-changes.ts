/** The console follows nodes that die, return and join, without a reload. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import type { ClusterStatus } from '../../src/cluster/status.ts'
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

browserTest('Console: colours and the focus stay when a node joins (nightly)', async ({ page, open }) => {
  let joiner: string | undefined
  await page.route(/\/v1\/status/, async (route) => {
    const response = await route.fetch()
    const status: ClusterStatus = await response.json()
    const added = joiner ? [{ ...status.nodes[0]!, nodeId: 'joiner', name: joiner, state: 'joining' }] : []
    const nodes = [...status.nodes, ...added].sort((a, b) => a.name.localeCompare(b.name))
    await route.fulfill({ response, json: { ...status, nodes } })
  })
  const colors = (...names: string[]) =>
    Promise.all(names.map((name) => nodeIn(page, name, 'up').locator('.swatch').getAttribute('style')))
  await open('/')
  const before = await colors('db1', 'db2', 'db3')
  for (const [title, control] of [
    ['Overview', page.getByRole('slider', { name: 'Memory' })],
    ['Ring', page.getByRole('slider', { name: 'Partition' })],
    ['Ring', nodeIn(page, 'db1', 'up').getByRole('link')],
  ] as const) {
    await goTo(page, title)
    await control.focus()
    // A new node goes by its id until its name is known, so its place in the list changes.
    for (joiner of ['a1', 'db4']) {
      await nodeIn(page, joiner, 'up').waitFor()
      assert.deepEqual(await colors('db1', 'db2', 'db3'), before)
      assert.ok(!before.includes((await colors(joiner))[0]!), 'The new node has a colour of its own')
      assert.equal(await control.and(page.locator(':focus')).count(), 1, `${control} has the focus`)
    }
    joiner = undefined
    await nodeIn(page, 'db4', 'up').waitFor({ state: 'detached' })
  }
  await page.unrouteAll({ behavior: 'wait' })
})

browserTest('Console: the ring shows data that moves to a new node (nightly)', async ({ cluster, page, open }) => {
  await open('/#/ring')
  await partitions(page, 'healthy', 'all').waitFor()
  const { name } = await cluster.addNode(['--manual-join'])
  await goTo(page, 'Members')
  await page.getByRole('button', { name: `Add ${name}` }).press('Enter')
  await page.getByRole('table', { name: 'Plan' }).waitFor()
  await page.getByRole('dialog').locator('[type=submit]').click()
  await page.getByText('Waiting nodes').waitFor({ state: 'detached' })
  assert.equal(await page.locator('main :focus').count(), 1, 'The focus outlasts the button')
  await goTo(page, 'Ring')
  await partitions(page, 'moving', 'some').waitFor()
  await page.getByText(`${name} is joining`).first().waitFor()
  // The first partitions have arrived. The whole move would take most of a minute.
  await nodeIn(page, name, 'up')
    .getByText(/^[1-9]\d* → 768 partitions$/)
    .waitFor()
  await page.getByText(/\d of 768 partitions/).waitFor()
})
