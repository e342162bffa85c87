/**
 * Runs all browser tests in one process, so that they share a cluster. Each imported file also runs
 * alone: `node --test test/browser/FILE`.
 */
import assert from 'node:assert/strict'
import { browserTest } from './browser-test.ts'
import './keys.ts'
import './administration.ts'
import './polling.ts'

browserTest(
  'Console: a browser reaches every node, and needs a login for the API (slow)',
  async ({ cluster, page }) => {
    for (const { origin } of cluster.nodes) assert.equal((await page.goto(`${origin}/readyz`))?.status(), 200)
    assert.equal((await page.request.get(`${cluster.nodes[0]!.origin}/v1/cluster`)).status(), 401)
  },
)
