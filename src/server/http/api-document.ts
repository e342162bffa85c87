/** Builds the OpenAPI document from the declarations of the routes. */
import { type ErrorCode, ErrorTable, ErrorTitles } from '../../base/errors.ts'
import { type ObjectSchema, type Schema, text } from '../../base/json-schema.ts'
import { problemSchema, problemType } from './responses/problem.ts'
import type { Route, RouteResponse } from './route.ts'
import { requestSchemaOf } from './route-schema.ts'
import { requestHeaders, responseHeaders } from './schemas/header-names.ts'

const description =
  'A key-value store. Values are raw bodies; errors are problem documents (RFC 9457) with a code and an outcome. ' +
  'Every GET serves HEAD, too. Unknown query parameters are refused.'

/** Returns the error codes of a route: its own, and those that follow from its declaration. */
function errorsOf({ errors = [], access, isProbe, path, body }: Route): Set<ErrorCode> {
  const codes: ErrorCode[] = [...errors, 'BAD_REQUEST', 'BAD_HOST', 'METHOD_NOT_ALLOWED', 'REQUEST_TIMEOUT']
  codes.push('URI_TOO_LONG', 'HEADERS_TOO_LARGE', 'INTERNAL')
  if (access !== 'public') codes.push('UNAUTHENTICATED', 'FORBIDDEN', 'TOO_MANY_LOGINS')
  if (path.includes('{bucket}')) codes.push('BAD_BUCKET')
  if (isProbe !== true) codes.push('ORIGIN_REFUSED', 'WRONG_STORE')
  if (body !== undefined) codes.push('UNPROCESSABLE', 'UNSUPPORTED_MEDIA_TYPE', 'REQUEST_TOO_LARGE')
  return new Set(codes)
}

function problemsOf(route: Route): Record<number, RouteResponse> {
  const byStatus = Map.groupBy(errorsOf(route), (code) => ErrorTable[code].status)
  const problems = [...byStatus].map(([status, codes]) => {
    const description = codes.map((code) => `${code}: ${ErrorTitles[code]}`).join('; ')
    return [status, { description, content: { [problemType]: problemSchema } }]
  })
  return Object.fromEntries(problems)
}

function contentOf(schemas: Readonly<Record<string, Schema>>) {
  return Object.fromEntries(Object.entries(schemas).map(([type, schema]) => [type, { schema }]))
}

function parametersOf(route: Route) {
  const { params, querystring } = requestSchemaOf(route)
  const parametersIn = (place: string, schemas: ObjectSchema['properties'] = {}) =>
    Object.entries(schemas).map(([name, { description, ...schema }]) => {
      return { name, in: place, required: place === 'path', description, schema }
    })
  const headers = requestHeadersOf(route).map((name) => [name, { ...text, description: requestHeaders[name] }])
  return [
    ...parametersIn('query', querystring?.properties),
    ...parametersIn('path', params.properties),
    ...parametersIn('header', Object.fromEntries(headers)),
  ]
}

function requestBodyOf({ body, streamedBody }: Route) {
  if (streamedBody !== undefined) return { required: true, content: contentOf(streamedBody) }
  return body && { required: body.required.length > 0, content: contentOf({ 'application/json': body }) }
}

function responseOf({ description, headers = [], content }: RouteResponse, { method }: Route) {
  const names = ['Sunwise-Request-Id', ...headers] as const
  return {
    description,
    headers: Object.fromEntries(names.map((name) => [name, { description: responseHeaders[name], schema: text }])),
    content: content === undefined || method === 'HEAD' ? undefined : contentOf(content),
  }
}

function operationOf(route: Route, tag: string) {
  const { operationId, summary, access } = route
  const responses = Object.entries({ ...problemsOf(route), ...route.responses })
  return {
    operationId,
    summary,
    tags: [tag],
    // OpenAPI 3.1 lists the required roles in place of scopes.
    security: access === 'public' ? [] : [{ basic: [access] }, { bearer: [access] }],
    parameters: parametersOf(route),
    requestBody: requestBodyOf(route),
    responses: Object.fromEntries(responses.map(([status, response]) => [status, responseOf(response, route)])),
  }
}

/** Returns a copy of `root` with references in place of named schemas, and adds those to `components`. */
function withReferences(root: object, components: Record<string, unknown>): unknown {
  const replace = (_name: string, value: { readonly $id?: string } | null): unknown => {
    if (value?.$id === undefined) return value
    const { $id, ...schema } = value
    components[$id] ??= withReferences(schema, components)
    return { $ref: `#/components/schemas/${$id}` }
  }
  return JSON.parse(JSON.stringify(root, replace))
}

/** Returns the document as a plain object. */
export function apiDocument(routes: Readonly<Record<string, readonly Route[]>>, version: string): unknown {
  const paths: Record<string, object> = {}
  for (const [tag, tagged] of Object.entries(routes)) {
    for (const route of tagged)
      paths[route.path] = { ...paths[route.path], [route.method.toLowerCase()]: operationOf(route, tag) }
  }
  const schemas = {}
  return {
    openapi: '3.1.0',
    info: { title: 'Sunwise', version, license: { name: 'Apache-2.0' }, description },
    // Relative to this document, because a proxy may serve the API below a path.
    servers: [{ url: '.' }],
    paths: withReferences(paths, schemas),
    components: {
      securitySchemes: { basic: { type: 'http', scheme: 'basic' }, bearer: { type: 'http', scheme: 'bearer' } },
      schemas,
    },
  }
}

/** Returns the names of the request headers that a route reads. */
export function requestHeadersOf({ headers: own = [], errors, isProbe }: Route) {
  const headers = isProbe === true ? own : [...own, 'Sunwise-Store' as const]
  // Exactly the routes that can fail with NO_QUORUM obey `Sunwise-Quorum`, so none declares it.
  return errors?.includes('NO_QUORUM') ? [...headers, 'Sunwise-Quorum' as const] : headers
}
