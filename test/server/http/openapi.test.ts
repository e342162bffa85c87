import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ErrorTable } from '../../../src/base/errors.ts'
import { routes } from '../../../src/server/http/routes/routes.ts'
import { Harness } from './http-harness.ts'

type Operation = {
  readonly operationId: string
  readonly parameters?: readonly { readonly name: string; readonly in: string }[]
  readonly requestBody?: unknown
  readonly responses: Readonly<Record<string, unknown>>
}
type Document = {
  readonly openapi: string
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
}

const concrete = (path: string) =>
  path
    .replace('{key}', 'some/key')
    .replace('{id}', '0123456789abcdef')
    .replace(/\{\w+\}/, 'default')
const probes = new Set(routes.filter(({ isProbe }) => isProbe).map(({ path }) => path))

async function documentText(): Promise<string> {
  await using harness = await Harness.start()
  return (await harness.call('GET', '/openapi.json')).body.toString()
}

const allMethods = ['GET', 'HEAD', 'PUT', 'DELETE', 'POST', 'PATCH', 'OPTIONS', 'TRACE']

test('The server serves exactly the paths and methods of /openapi.json (slow)', async () => {
  await using harness = await Harness.start()
  const document: Document = JSON.parse((await harness.call('GET', '/openapi.json')).body.toString())
  assert.equal(document.openapi, '3.1.0')
  assert.ok(Object.keys(document.paths).length >= 10)
  for (const [path, operations] of Object.entries(document.paths)) {
    const documented = new Set(Object.keys(operations).map((method) => method.toUpperCase()))
    if (documented.has('GET')) documented.add('HEAD')
    if (probes.has(path)) documented.add('OPTIONS')
    for (const method of allMethods) {
      const response = await harness.call(method, concrete(path))
      assert.equal(response.status !== 405, documented.has(method), `${method} ${path} is ${response.status}`)
      if (response.status === 405) {
        assert.deepEqual(new Set(String(response.headers.allow).split(', ')), documented, `Allow of ${path}`)
      }
      const routed = response.status !== 404 || !response.body.includes('ROUTE_NOT_FOUND')
      assert.ok(routed, `${method} ${path} is not routed`)
    }
  }
})

test('The OpenAPI document covers every route with its parameters and error codes', async () => {
  const document: Document = JSON.parse(await documentText())
  const operations = Object.entries(document.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => `${method.toUpperCase()} ${path} ${operation.operationId}`),
  )
  assert.deepEqual(
    operations.toSorted(),
    routes.map((route) => `${route.method} ${route.path} ${route.operationId}`).toSorted(),
  )
  for (const route of routes) {
    const operation = document.paths[route.path]![route.method.toLowerCase()]!
    const query = (operation.parameters ?? []).filter((parameter) => parameter.in === 'query').map(({ name }) => name)
    assert.deepEqual(query, route.query ?? [])
    for (const code of route.errors ?? [])
      assert.ok(operation.responses[ErrorTable[code].status], `${route.operationId} ${code}`)
  }
  assert.equal(new Set(routes.map((route) => route.operationId)).size, routes.length)
})

test('The OpenAPI document lists ORIGIN_REFUSED for exactly the routes that refuse another origin', async () => {
  await using harness = await Harness.start()
  const document: Document = JSON.parse((await harness.call('GET', '/openapi.json')).body.toString())
  for (const { method, path } of routes) {
    const { status } = await harness.call(method, concrete(path), { headers: { Origin: 'http://evil.example' } })
    const { responses } = document.paths[path]![method.toLowerCase()]!
    assert.equal(JSON.stringify(responses).includes('ORIGIN_REFUSED'), status === 403, `${method} ${path}`)
  }
})

test('Every body in the OpenAPI document is JSON, text or binary, so that no client encodes bytes as JSON', async () => {
  type Body = { readonly content?: Record<string, { readonly schema: Record<string, unknown> }> }
  const document: Document = JSON.parse(await documentText())
  for (const operation of Object.values(document.paths).flatMap((methods) => Object.values(methods))) {
    const { operationId, requestBody, responses } = operation
    for (const { content = {} } of [requestBody ?? {}, ...Object.values(responses)] as Body[]) {
      assert.notEqual(Object.keys(content)[0], '*/*', `${operationId} must name a concrete media type first`)
      for (const [mediaType, { schema }] of Object.entries(content)) {
        const where = `${operationId} ${mediaType}`
        if (mediaType.endsWith('json')) assert.ok(schema['type'] ?? schema['$ref'] ?? schema['anyOf'], where)
        else if (mediaType === '*/*') assert.equal(schema['type'], undefined, `${where} must also allow JSON`)
        else if (/^text\/|xml$/.test(mediaType)) assert.deepEqual(schema, { type: 'string' }, where)
        else assert.deepEqual(schema, { type: 'string', format: 'binary' }, where)
      }
    }
  }
})

test('Every object in the OpenAPI document names its members or allows any, so that no client takes it as empty', async () => {
  JSON.parse(await documentText(), (name, value) => {
    if (value?.type === 'object') assert.ok(value.properties ?? value.additionalProperties, name)
    return value
  })
})

test('Every schema reference in the OpenAPI document resolves, and no schema is unused', async () => {
  const text = await documentText()
  const { components } = JSON.parse(text)
  const names = [...text.matchAll(/#\/components\/schemas\/(\w+)/g)].map((match) => match[1]!)
  assert.ok(names.length > 20)
  for (const name of names) assert.ok(components.schemas[name], name)
  for (const name of Object.keys(components.schemas)) assert.ok(names.includes(name), `${name} is not used`)
})

test('Routes refuse unknown query parameters and list the documented ones', async () => {
  await using harness = await Harness.start()
  for (const route of routes) {
    if (route.method === 'HEAD' || probes.has(route.path)) continue
    const response = await harness.json(route.method, `${concrete(route.path)}?unheardOf=1`)
    assert.equal(response['code'], 'BAD_REQUEST', `${route.method} ${route.path}`)
    for (const name of route.query ?? []) assert.match(String(response['detail']), new RegExp(`\\b${name}\\b`))
  }
})

test('The router passes any bytes of a key on unchanged', async () => {
  await using harness = await Harness.start()
  const keys = ['%FF%FE', '%25FF', '%2525', 'a;b', 'a//b/', '../x', '%23%3F', ':x*', '%C3']
  // A chunked body keeps the request off the fast path.
  const headers = { 'Transfer-Encoding': 'chunked' }
  for (const key of keys)
    assert.equal((await harness.call('PUT', `/v1/kv/default/${key}`, { body: key, headers })).status, 204, key)
  for (const key of keys) assert.equal((await harness.call('GET', `/v1/kv/default/${key}`)).body.toString(), key)
  for (const key of ['%F', '%', 'a#b'])
    assert.equal((await harness.json('GET', `/v1/kv/default/${key}`))['code'], 'BAD_KEY')
  assert.equal((await harness.json('GET', '/v1/%6bv/default/a;b'))['code'], 'ROUTE_NOT_FOUND')
})
