/**
 * Builds the OpenAPI document with @fastify/swagger. The plugin must see routes while they are
 * registered. It gets a fastify instance of its own, so that a node loads it only on request.
 */
import swagger from '@fastify/swagger'
import Fastify, { type FastifyInstance, type FastifySchema } from 'fastify'
import { type ErrorCode, ErrorTable } from '../../base/errors.ts'
import { requestHeaders, responseHeaders } from './header-names.ts'
import { problemSchema, problemType } from './problem.ts'
import type { Route, RouteResponse } from './route.ts'
import { requestSchemaOf } from './route-schema.ts'
import { object, type Schema, text } from './schemas.ts'

const description =
  'A key-value store. Values are raw bodies; errors are problem documents (RFC 9457) with a code and an outcome. ' +
  'Every GET serves HEAD, too. Unknown query parameters are refused.'

/** Returns the error codes of a route: its own, and those that follow from its declaration. */
function errorsOf({ errors = [], access, method, path, body }: Route): Set<ErrorCode> {
  const codes: ErrorCode[] = [...errors, 'BAD_REQUEST', 'BAD_HOST', 'METHOD_NOT_ALLOWED', 'REQUEST_TIMEOUT']
  codes.push('URI_TOO_LONG', 'HEADERS_TOO_LARGE', 'INTERNAL')
  if (access !== 'public') codes.push('UNAUTHENTICATED', 'FORBIDDEN', 'TOO_MANY_LOGINS')
  if (path.includes('{bucket}')) codes.push('BAD_BUCKET')
  if (method !== 'GET' && method !== 'HEAD') codes.push('ORIGIN_REFUSED')
  if (body !== undefined) codes.push('UNPROCESSABLE', 'UNSUPPORTED_MEDIA_TYPE', 'REQUEST_TOO_LARGE')
  return new Set(codes)
}

function problemsOf(route: Route): Record<number, RouteResponse> {
  const byStatus = Map.groupBy(errorsOf(route), (code) => ErrorTable[code].status)
  const problems = [...byStatus].map(([status, codes]) => {
    const description = codes.map((code) => `${code}: ${ErrorTable[code].title}`).join('; ')
    return [status, { description, content: { [problemType]: problemSchema } }]
  })
  return Object.fromEntries(problems)
}

function contentOf(schemas: Readonly<Record<string, Schema>>): Schema {
  return { content: Object.fromEntries(Object.entries(schemas).map(([type, schema]) => [type, { schema }])) }
}

function headersOf<Name extends string>(names: readonly Name[], meanings: Readonly<Record<Name, string>>) {
  return Object.fromEntries(names.map((name) => [name, { ...text, description: meanings[name] }]))
}

function schemaOf(route: Route, tag: string): FastifySchema {
  const { operationId, summary, access, method, headers = [], streamedBody } = route
  const responses = Object.entries({ ...problemsOf(route), ...route.responses }).map(([status, response]) => [
    status,
    {
      description: response.description,
      headers: headersOf(['Sunwise-Request-Id', ...(response.headers ?? [])], responseHeaders),
      ...(response.content === undefined || method === 'HEAD' ? { type: 'null' } : contentOf(response.content)),
    },
  ])
  const body = streamedBody === undefined ? route.body : contentOf(streamedBody)
  return {
    ...requestSchemaOf(route),
    operationId,
    summary,
    tags: [tag],
    // OpenAPI 3.1 lists the required roles in place of scopes.
    security: access === 'public' ? [] : [{ basic: [access] }, { bearer: [access] }],
    headers: object(headersOf(headers, requestHeaders)),
    ...(body === undefined ? {} : { body }),
    response: Object.fromEntries(responses),
  }
}

/** Registers the named schemas inside a schema as components, and replaces them with references. */
function withReferences<Root extends object>(fastify: FastifyInstance, root: Root): Root {
  const replace = (_name: string, value: { readonly $id?: string } | null): unknown => {
    if (value === root || value?.$id === undefined) return value
    if (fastify.getSchema(value.$id) === undefined) fastify.addSchema(withReferences(fastify, value))
    return { $ref: `${value.$id}#` }
  }
  return JSON.parse(JSON.stringify(root, replace))
}

/** Returns the document as a plain object. */
export async function apiDocument(
  routes: Readonly<Record<string, readonly Route[]>>,
  version: string,
): Promise<unknown> {
  // This instance serves no request, so it needs no validators or serializers.
  const compileNothing = (() => () => () => true) as never
  const fastify = Fastify({
    exposeHeadRoutes: false,
    schemaController: { compilersFactory: { buildValidator: compileNothing, buildSerializer: compileNothing } },
  })
  await fastify.register(swagger, {
    exposeHeadRoutes: true,
    stripBasePath: false,
    refResolver: { buildLocalReference: ({ $id }) => String($id) },
    // The plugin appends "-head" to the id of a HEAD route.
    transform: ({ schema, url, route }) => ({
      url,
      schema: { ...schema, operationId: route.config!.route!.operationId },
    }),
    openapi: {
      openapi: '3.1.0',
      // Relative to this document, because a proxy may serve the API below a path.
      servers: [{ url: '.' }],
      components: {
        securitySchemes: { basic: { type: 'http', scheme: 'basic' }, bearer: { type: 'http', scheme: 'bearer' } },
      },
      info: { title: 'Sunwise', version, license: { name: 'Apache-2.0' }, description },
    },
  })
  for (const [tag, tagged] of Object.entries(routes)) {
    for (const route of tagged) {
      const url = route.path.replace(/\{(\w+)\}/g, ':$1')
      const schema = withReferences(fastify, schemaOf(route, tag))
      fastify.route({ method: route.method, url, config: { route }, schema, handler() {} })
    }
  }
  await fastify.ready()
  const document = fastify.swagger()
  // The plugin takes every body as required.
  for (const { path, method, body } of Object.values(routes).flat()) {
    const operations = document.paths![path] as Record<string, { requestBody: { required: boolean } }>
    if (body?.required.length === 0) operations[method.toLowerCase()]!.requestBody.required = false
  }
  return document
}
