/** What a page of another origin can do with a node that has no users. */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import { test } from 'node:test'
import { ServerProcess } from '../process/server-process.ts'
import { listen } from '../support/listen.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { chromiumPath, launchBrowser } from './browser.ts'

const values = {
  script: ['text/javascript', 'attacked = 1'],
  link: ['text/css', 'body { color: red }'],
  img: ['image/svg+xml', '<svg xmlns="http://www.w3.org/2000/svg"/>'],
  object: ['text/html', '<iframe></iframe>'],
  iframe: ['text/html', '<iframe></iframe>'],
} as const

/** Returns code that embeds a URL in an element, and resolves with what the page can observe. */
const embedding = (tag: string, url: string): string => `new Promise((resolve) => {
  const element = document.createElement('${tag}')
  element.onload = element.onerror = ({ type }) => resolve([type, element.contentWindow?.length, globalThis.attacked])
  document.body.append(Object.assign(element, { rel: 'stylesheet', src: '${url}', href: '${url}', data: '${url}' }))
})`

const needsChromium = { skip: chromiumPath === undefined && 'chromium is not installed' }

test('A foreign page can neither run a value nor see that it exists (nightly)', needsChromium, async (t) => {
  const flags = ['--shards', '1', '--allowed-hosts', 'kv.example']
  await using node = await ServerProcess.start(temporaryDirectory(t), { flags })
  for (const [tag, [type, value]] of Object.entries(values))
    await node.request('PUT', `/v1/kv/default/${tag}`, value, { 'content-type': type })
  await using foreign = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end('<body>'))
  const foreignOrigin = `http://127.0.0.1:${await listen(foreign)}`
  await using browser = await launchBrowser('--host-resolver-rules=MAP kv.example 127.0.0.1', '--no-proxy-server')
  const page = await browser.newPage()

  // The browser sends Sec-Fetch-Site only to the first.
  for (const origin of [node.ready.http, `http://kv.example:${node.ready.port}`]) {
    await page.goto(foreignOrigin)
    for (const tag of Object.keys(values)) {
      const observed = (key: string) => page.evaluate(embedding(tag, `${origin}/v1/kv/default/${key}`))
      assert.deepEqual(await observed(tag), await observed('absent'), `<${tag}> from ${origin}`)
    }
    await page.evaluate(`location = '${origin}'`)
    await page.getByRole('heading', { name: 'Overview', level: 1 }).waitFor()
    assert.equal(await (await page.goto(`${origin}/v1/kv/default/script`))?.text(), values.script[1])
  }
})
