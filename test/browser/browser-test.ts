/**
 * Declares tests of the console. All tests of a process share one cluster and one browser, so a
 * test uses its own keys and names, and restarts the nodes that it kills.
 */
import assert from 'node:assert/strict'
import { after, type TestContext, test } from 'node:test'
import type { Browser, Page } from 'playwright-core'
import { chromiumPath, launchBrowser, logIn } from './browser.ts'
import { admin, ConsoleCluster, type ConsoleNode, type Login } from './console-cluster.ts'

export type BrowserFixture = {
  readonly t: TestContext
  readonly cluster: ConsoleCluster
  /** The node that serves the console. */
  readonly node: ConsoleNode
  /** An empty page with its own storage. */
  readonly page: Page
  /** Opens a path of the console, such as `/#/keys`, and logs in. Default: as the admin. */
  readonly open: (path: string, login?: Login) => Promise<void>
  /** Where the page may send requests, besides to the nodes. */
  readonly origins: string[]
  /** What the page did wrong so far. A test that provokes faults removes them. */
  readonly faults: string[]
}

const waitLimitMs = 60_000

let sharedCluster: Promise<ConsoleCluster> | undefined
let sharedBrowser: Promise<Browser> | undefined

after(() =>
  Promise.allSettled([
    sharedBrowser?.then((browser) => browser.close()),
    sharedCluster?.then((cluster) => cluster[Symbol.asyncDispose]()),
  ]),
)

/**
 * The test also fails if the page throws, violates its content security policy, opens a native
 * dialog, or sends a request to anything but a node. `title` must end in ` (nightly)`.
 */
export function browserTest(title: `${string} (nightly)`, body: (fixture: BrowserFixture) => Promise<void>): void {
  test(title, { skip: chromiumPath === undefined && 'chromium is not installed' }, async (t) => {
    sharedCluster ??= ConsoleCluster.start()
    sharedBrowser ??= launchBrowser()
    const [cluster, browser] = await Promise.all([sharedCluster, sharedBrowser])
    await using context = await browser.newContext({
      viewport: { width: 1280, height: 800 },
      reducedMotion: 'reduce',
      ignoreHTTPSErrors: true,
    })
    context.setDefaultTimeout(waitLimitMs)
    const faults: string[] = []
    const origins: string[] = []
    context.on('weberror', (error) => faults.push(`The page threw: ${error.error().stack}`))
    context.on('console', (message) => {
      if (message.text().includes('Content Security Policy')) faults.push(message.text())
    })
    context.on('dialog', (dialog) => {
      faults.push(`The page opened a native dialog: ${dialog.message()}`)
      dialog.dismiss().catch(() => {})
    })
    context.on('request', (request) => {
      const { origin } = new URL(request.url())
      if (![...cluster.nodes.map((node) => node.origin), ...origins].includes(origin))
        faults.push(`The page requested ${request.url()}`)
    })
    const page = await context.newPage()
    const node = cluster.nodes[0]!
    try {
      await body({
        t,
        cluster,
        node,
        page,
        origins,
        faults,
        open: (path, login = admin) => logIn(page, node.origin + path, login),
      })
    } catch (error) {
      const text = await page.innerText('body', { timeout: 2000 }).catch(() => '')
      t.diagnostic([...faults, `The page showed: ${text.slice(0, 3000)}`].join('\n'))
      throw error
    }
    assert.deepEqual(faults, [])
  })
}
