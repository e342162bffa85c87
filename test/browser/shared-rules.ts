/** What holds on every page, because the shared components do it. Each rule is tried on two pages. */
import assert from 'node:assert/strict'
import { request } from 'node:http'
import { createServer } from 'node:https'
import { createCertificate, pemOf } from '../support/certificates.ts'
import { listen } from '../support/listen.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { logIn, submitLogin } from './browser.ts'
import { browserTest } from './browser-test.ts'
import { admin } from './console-cluster.ts'
import { answer, assertValue, button, screenTest, slowDoubleClick, untilInView } from './screens.ts'

screenTest('a double click or a held key causes one action', async ({ page, open, node, screen }) => {
  const bucket = `gestures-${screen}`
  await node.json('PUT', `/v1/buckets/${bucket}`, { conflict: 'merge' })
  await node.json('PATCH', `/v1/kv/${bucket}/set`, { add: ['a', 'b', 'c', 'd'] })
  await open(`/#/keys?bucket=${bucket}&key=set`)
  await slowDoubleClick(button(page, 'Remove a'), () => button(page, 'Remove a').waitFor({ state: 'detached' }))
  await button(page, 'Remove d').click()
  await button(page, 'Remove d').waitFor({ state: 'detached' })
  assert.deepEqual(await node.json('GET', `/v1/kv/${bucket}/set`), ['b', 'c'])

  // One who goes on clicking means it.
  await node.json('PATCH', `/v1/kv/${bucket}/map`, { increment: { likes: 1 } })
  await page.goto(`${node.origin}/#/keys?bucket=${bucket}&key=map`)
  const likes = (count: number) => page.getByRole('cell', { name: String(count), exact: true }).waitFor()
  await slowDoubleClick(button(page, 'Add 1 to likes'), () => likes(2))
  await page.mouse.down({ clickCount: 3 })
  await page.mouse.up({ clickCount: 3 })
  await likes(3)
  assert.deepEqual(await node.json('GET', `/v1/kv/${bucket}/map`), { likes: 3 })
  await node.json('DELETE', `/v1/buckets/${bucket}`)

  await page.getByRole('link', { name: 'Users' }).click()
  await button(page, 'New token').click()
  await page.getByLabel('Description').fill(bucket)
  const secret = page.getByRole('textbox', { name: 'Token', exact: true })
  await slowDoubleClick(button(page, 'Create token'), () => secret.waitFor())
  await button(page, 'Close').hover()
  await page.mouse.down({ clickCount: 2 })
  await page.mouse.up({ clickCount: 2 })
  assert.match(await secret.inputValue(), /^sunwise_/)
  await button(page, 'Close').click()

  // The key opens the dialog. Its repeats would press the button that has the focus there.
  await button(page, `Revoke ${bucket}`).focus()
  await page.keyboard.down('Enter')
  await button(page, 'Revoke token').focus()
  await page.keyboard.down('Enter')
  await page.keyboard.up('Enter')
  assert.equal(await button(page, 'Revoke token').getAttribute('aria-busy'), 'false')
  const { tokens } = await node.json<{ tokens: { description: string }[] }>('GET', '/v1/tokens')
  assert.equal(tokens.filter(({ description }) => description === bucket).length, 1)
})

screenTest('nothing that was typed vanishes unasked', async ({ page, open, node, faults, screen }) => {
  const key = `draft:${screen}`
  await node.json('PUT', `/v1/kv/default/${key}`, 'stored')
  await open('/#/ring')
  await page.goto(`${node.origin}/#/keys?key=${key}`)
  const { href } = new URL(page.url())
  const editor = page.getByRole('textbox', { name: 'Value', exact: true })
  await button(page, 'Edit').click()
  await editor.fill('typed')
  // A phone shows the choice of the bucket only beside the list.
  const bucket = page.locator('.bucket-choice')
  for (const leave of [
    () => page.getByRole('link', { name: 'Buckets' }).click(),
    () => page.evaluate('history.back()'),
    ...(screen === 'laptop' ? [() => bucket.selectOption('strong')] : []),
    () => button(page, 'Cancel').click(),
    () => button(page, 'Log out').click(),
  ]) {
    await leave()
    await answer(page, 'Keep editing')
    await assertValue(editor, 'typed')
    await assertValue(bucket, 'default')
    assert.equal(page.url(), href)
  }
  const asked = page.waitForEvent('dialog')
  await page.evaluate('setTimeout(() => location.reload())')
  assert.equal((await asked).type(), 'beforeunload')
  assert.equal(faults.splice(0).length, 1)
  await assertValue(editor, 'typed')
  await page.getByRole('link', { name: 'Buckets' }).click()
  await answer(page, 'Discard')

  const name = page.getByLabel('Name', { exact: true })
  await button(page, 'New bucket').click()
  await name.fill('typed')
  await page.keyboard.press('Escape')
  await answer(page, 'Keep editing')
  await assertValue(name, 'typed')
  await name.fill('')
  await page.keyboard.press('Escape')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
})

screenTest('a draft outlasts the end of the session', async ({ page, open, node, screen }) => {
  const login = { user: `typist-${screen}`, password: 'password of the typist' }
  await node.json('PUT', `/v1/users/${login.user}`, { role: 'write', password: login.password })
  await open(`/#/keys?key=${login.user}&new=1`, login)
  await page.getByRole('textbox', { name: 'Value', exact: true }).fill('7')
  await node.json('PUT', `/v1/users/${login.user}/password`, { password: 'another password' })
  await untilInView(page.getByText('Your session has expired'))
  await submitLogin(page, { ...login, password: 'another password' })
  await button(page, 'Save').click()
  await page.getByText('The value is saved').waitFor()
  assert.equal(await node.json('GET', `/v1/kv/default/${login.user}`), 7)
  await node.json('DELETE', `/v1/users/${login.user}`)
})

screenTest('an error is in view', async ({ page, open, screen }) => {
  const refusal = { status: 503, json: { code: 'OVERLOADED', detail: 'The node is overloaded' } }
  await page.route('**/v1/**', (route) =>
    route.request().method() === 'PUT' ? route.fulfill(refusal) : route.continue(),
  )
  await open('/#/buckets')
  await button(page, 'New bucket').click()
  await page.getByLabel('Name', { exact: true }).fill('refused')
  await button(page, 'Create bucket').click()
  await untilInView(page.getByText('The node is overloaded'))
  await button(page, 'Cancel').click()

  await page.getByRole('link', { name: 'Users' }).click()
  await button(page, 'New user').click()
  await page.getByLabel('Name', { exact: true }).fill('short')
  await page.getByLabel('Password', { exact: true }).pressSequentially('short')
  await button(page, 'Create user').click()
  await untilInView(page.locator('.field', { hasText: 'Password' }).getByRole('alert'))
  assert.equal(await page.locator(':focus').getAttribute('aria-invalid'), 'true')
  await button(page, 'Cancel').click()

  await page.evaluate(`location.hash = '#/keys?key=refused:${screen}&new=1'`)
  await page.getByRole('textbox', { name: 'Value', exact: true }).fill(`[${'\n'.repeat(40)}]`)
  await page.keyboard.press('Control+Enter')
  await untilInView(page.getByText('The node is overloaded'))
})

screenTest('a page says that it is stale, and recovers by itself', async ({ page, open, node, screen }) => {
  await open('/')
  for (const [name, text] of [
    ['Members', 'db3'],
    ['Buckets', 'strong'],
    ['Users', '(you)'],
  ] as const) {
    await page.getByRole('link', { name, exact: true }).click()
    await page.getByRole('heading', { name, level: 1 }).waitFor()
    await page.getByRole('main').getByText(text).first().waitFor()
    await page.route('**/v1/**', (route) => route.abort())
    await untilInView(page.getByText('which serves this page, does not respond'))
    await page.locator('.stale').getByText(text).first().waitFor()
    await page.unrouteAll()
    await page.locator('.stale').waitFor({ state: 'detached' })
    await page.getByText('You see the state of').waitFor({ state: 'detached' })
  }

  // Only the list fails, first after it has loaded, and then before.
  await page.route('**/v1/users', (route) => route.abort())
  await untilInView(page.getByText('You see the state of'))
  await page.reload()
  await page.getByText('This could not be loaded').waitFor()
  await node.json('PUT', `/v1/users/late-${screen}`, { role: 'monitor', password: 'password of the late one' })
  await page.unrouteAll()
  await button(page, `Edit late-${screen}`).waitFor()
  await node.json('DELETE', `/v1/users/late-${screen}`)
  await button(page, `Edit late-${screen}`).waitFor({ state: 'detached' })
})

browserTest('Console: works below a path of a proxy with TLS, also after a 502 (nightly)', async (fixture) => {
  const { node, page, origins } = fixture
  let isCut = false
  const certificate = pemOf(await createCertificate(temporaryDirectory(), 'proxy'))
  const proxy = createServer(certificate, (incoming, outgoing) => {
    if (isCut) return void outgoing.writeHead(502).end('<h1>Bad Gateway</h1>')
    const { method, headers, url } = incoming
    const forwarded = request(node.origin + url!.replace('/store', ''), { method, headers }, (response) =>
      response.pipe(outgoing.writeHead(response.statusCode!, response.headers)),
    )
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()))
    outgoing.on('close', () => forwarded.destroy())
  })
  const origin = `https://127.0.0.1:${await listen(proxy)}`
  origins.push(origin)
  try {
    await logIn(page, `${origin}/store/#/keys?bucket=strong&key=proxied&new=1`, admin)
    await page.getByRole('textbox', { name: 'Value', exact: true }).fill('7')
    isCut = true
    await page.locator('.stale').waitFor()
    await button(page, 'Save').click()
    await untilInView(page.locator('form').getByRole('alert'))
    isCut = false
    await page.locator('.stale').waitFor({ state: 'detached' })
    await button(page, 'Save').click()
    await page.getByText('The value is saved').waitFor()
    assert.equal(await node.json('GET', '/v1/kv/strong/proxied'), 7)
  } finally {
    proxy.close().closeAllConnections()
  }
})
