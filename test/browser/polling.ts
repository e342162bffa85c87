/** How the console talks to the node that serves it. */
import assert from 'node:assert/strict'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { until } from '../support/wait.ts'
import { logIn, submitLogin } from './browser.ts'
import { browserTest } from './browser-test.ts'
import { admin } from './console-cluster.ts'

browserTest('Console: a wrong password does not open the password dialog of the browser (nightly)', async (fixture) => {
  const { node, page } = fixture
  const devTools = await page.context().newCDPSession(page)
  const prompts: string[] = []
  devTools.on('Fetch.requestPaused', ({ requestId }) => {
    devTools.send('Fetch.continueRequest', { requestId }).catch(() => {})
  })
  devTools.on('Fetch.authRequired', ({ requestId, request }) => {
    prompts.push(request.url)
    devTools
      .send('Fetch.continueWithAuth', { requestId, authChallengeResponse: { response: 'CancelAuth' } })
      .catch(() => {})
  })
  await devTools.send('Fetch.enable', { handleAuthRequests: true })
  await page.goto(node.origin)
  await submitLogin(page, { user: 'nobody', password: 'not the password' })
  await page.getByRole('alert').waitFor()
  assert.deepEqual(prompts, [])
})

browserTest('Console: a hidden tab does not poll (nightly)', async ({ page, open }) => {
  await page.clock.install()
  await open('/')
  await page.locator('[data-node]').first().waitFor()
  // A headless browser hides no tab. Counting in the page leaves no request in transit uncounted.
  await page.evaluate(`{
    const send = fetch
    window.polls = 0
    window.fetch = (...request) => (polls++, send(...request))
    Object.defineProperty(document, 'hidden', { value: true, writable: true })
  }`)
  for (let round = 0; round < 5; round++) await page.clock.fastForward(10_000)
  assert.equal(await page.evaluate('polls'), 0)
  await page.evaluate(`document.hidden = false; document.dispatchEvent(new Event('visibilitychange'))`)
  await until('the console polls again', async () => (await page.evaluate<number>('polls')) > 0)
})

browserTest('Console: its own polls are not operations (nightly)', async ({ node, page, open }) => {
  await open('/#/ring')
  // The first sample after this moment may cover requests of earlier tests.
  const { atMs } = await node.json<ClusterStatus>('GET', '/v1/status')
  const samples = async () => {
    const { nodes } = await node.json<ClusterStatus>('GET', `/v1/status?since=${atMs}`)
    return nodes.find(({ name }) => name === node.name)?.samples ?? []
  }
  await page.locator('[data-state=healthy]').waitFor()
  await until('the node has taken two samples', async () => (await samples()).length >= 2)
  assert.partialDeepStrictEqual((await samples()).at(-1), { readsPerSecond: 0, writesPerSecond: 0, errorsPerSecond: 0 })
})

browserTest('Console: it links to the others when its node dies, and needs no majority (nightly)', async (fixture) => {
  const { cluster, node, page } = fixture
  const [serving, other] = [cluster.nodes[1]!, cluster.nodes[2]!]
  await logIn(page, `${serving.origin}/#/ring`, admin)
  await page.getByRole('slider', { name: 'Partition' }).press('ArrowRight')
  await page.getByRole('heading', { name: /^Partition \d+$/ }).waitFor()
  const { hash } = new URL(page.url())
  const banner = page.locator('.lost-node')
  const second = await page.context().newPage()
  await Promise.all([serving.process.kill(), other.process.kill()])
  try {
    await banner.getByText(`${serving.name}, which serves this page, does not respond`).waitFor()
    const href = await banner.getByRole('link', { name: `Open on ${node.name}` }).getAttribute('href')
    assert.equal(href, `${node.origin}/${hash}`)
    await logIn(second, href, admin)
    await second.locator('[data-state=unavailable][data-count="1024"]').waitFor()
  } finally {
    await Promise.all([serving.restart(), other.restart()])
  }
  await banner.waitFor({ state: 'detached' })
  await page.locator('[data-state=healthy][data-count="1024"]').waitFor()
})
