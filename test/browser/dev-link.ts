/** The button that cuts and heals the link of `dev --sites`. */
import assert from 'node:assert/strict'
import { Dev } from '../process/dev-command.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'
import { browserTest } from './browser-test.ts'

browserTest('Console: only dev --sites has a button that cuts and heals the link (nightly)', async (fixture) => {
  const { t, page, open, faults } = fixture
  const panel = page.getByRole('region', { name: 'Simulated link' })
  await open('/')
  await page.getByRole('region', { name: 'Status' }).waitFor()
  assert.equal(await panel.count(), 0)

  // With two shards, their threads serve the console.
  await using dev = await Dev.start(
    temporaryDirectory(t),
    '--sites',
    '2',
    '--nodes',
    '1',
    '--shards',
    '2',
    '--memory',
    '128mb',
  )
  const { http } = dev.nodes[0]!
  await page.goto(http)
  await panel.getByRole('button', { name: 'Disconnect' }).click()
  await panel.getByText('A simulated network partition').waitFor()
  await page.locator('[data-node=n2][data-liveness=down]').waitFor()
  await dev.write(0, 'key', 'in the east')
  assert.equal((await dev.request(1, 'GET', 'key')).status, 404)

  await page.reload()
  await panel.getByRole('button', { name: 'Reconnect' }).click()
  await page.locator('[data-node=n2][data-liveness=up]').waitFor()
  await until('the write arrives', async () => (await dev.request(1, 'GET', 'key')).status === 200)

  await page.goto(`${http}/#/ring?partition=0`)
  await page.getByText('in west, ').waitFor()
  const sites = await page.locator('.lane-site').allInnerTexts()
  assert.deepEqual(sites, ['Site east home of strong buckets', 'Site west'])
  assert.deepEqual(await page.locator('.ring-name').allTextContents(), ['east · n1', 'west · n2'])
  await page.close()
  // The fixture knows only the nodes of the shared cluster.
  const others = faults.splice(0).filter((fault) => !fault.startsWith(`The page requested ${http}/`))
  assert.deepEqual(others, [])
})
