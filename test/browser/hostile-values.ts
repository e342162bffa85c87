/** Whatever clients store, it never runs in the browser of an admin. */
import assert from 'node:assert/strict'
import type { Page } from 'playwright-core'
import { browserTest } from './browser-test.ts'
import { admin, authorizationOf } from './console-cluster.ts'

const markup = '"><img src=x id=attack onerror="attacked=1"><script>attacked=1</script>'

/** Checks that the page shows the markup as text. */
async function assertInert(page: Page, within = page.getByRole('main')): Promise<void> {
  await within.getByText('<script>attacked=1</script>').first().waitFor()
  assert.equal(await page.locator('#attack').count(), 0)
  assert.equal(await page.evaluate('globalThis.attacked'), undefined)
}

browserTest(
  'Console: markup in keys, values, siblings and tokens stays text (nightly)',
  async ({ node, page, open }) => {
    await node.json('PUT', '/v1/buckets/hostile', {})
    const path = `/v1/kv/hostile/${encodeURIComponent(markup)}`
    await node.json('PUT', path, markup, { 'content-type': 'text/html' })
    for (let count = 0; count < 30; count++) await node.request('GET', path)
    await open('/#/load')
    await assertInert(page, page.getByRole('table', { name: 'Busiest keys' }))
    await page.goto(`${node.origin}/#/keys?bucket=hostile`)
    await assertInert(page)
    await page.getByRole('link', { name: 'attacked=1' }).click()
    await assertInert(page, page.getByRole('region', { name: 'Value' }))

    const context = String((await node.request('GET', path)).headers['sunwise-context'])
    for (const [index, type] of ['image/svg+xml', 'application/json'].entries()) {
      const headers = { 'content-type': type, 'sunwise-context': context }
      await node.json('PUT', path, JSON.stringify({ [markup]: markup + index }), headers)
    }
    await page.reload()
    await assertInert(page, page.getByRole('region', { name: 'Siblings' }))

    await node.json('POST', '/v1/tokens', { user: admin.user, description: markup })
    await page.goto(`${node.origin}/#/users`)
    await page.getByRole('heading', { name: 'Users', level: 1 }).waitFor()
    await assertInert(page)
  },
)

browserTest('Console: a stored page runs no script when its address is opened (nightly)', async ({ node, page }) => {
  const values = {
    'text/html': '<script>attacked=1</script>',
    'image/svg+xml': '<svg xmlns="http://www.w3.org/2000/svg"><script>attacked=1</script></svg>',
  }
  // As if the browser remembered the password, or the store had no users.
  await page.setExtraHTTPHeaders({ authorization: authorizationOf(admin) })
  for (const [type, value] of Object.entries(values)) {
    await node.json('PUT', '/v1/kv/default/hostile:page', value, { 'content-type': type })
    assert.equal((await page.goto(`${node.origin}/v1/kv/default/hostile:page`))?.status(), 200)
    assert.equal(await page.evaluate('globalThis.attacked'), undefined, type)
    // Without the origin of the console, it cannot read the login either.
    assert.equal(await page.evaluate('origin'), 'null', type)
  }
})

browserTest('Console: the browser refuses markup, inline scripts and other hosts (nightly)', async (fixture) => {
  const { cluster, page, open, faults } = fixture
  await open('/')
  await assert.rejects(page.evaluate(`document.body.innerHTML = ${JSON.stringify(markup)}`), /TrustedHTML/)
  await assert.rejects(page.evaluate(`document.createElement('script').src = '/v1/kv/default/x'`), /TrustedScriptURL/)
  await page.evaluate(`document.body.appendChild(document.createElement('script')).append('attacked=1')`)
  assert.equal(await page.evaluate('globalThis.attacked'), undefined)
  await assert.rejects(page.evaluate(`fetch('${cluster.nodes[1]!.origin}/healthz', { mode: 'no-cors' })`))
  await page.close()
  const isReported = faults.splice(0).some((fault) => /healthz.*Content Security Policy/s.test(fault))
  assert.ok(isReported, 'The policy stops the request, and other tests would notice such a violation')
})
