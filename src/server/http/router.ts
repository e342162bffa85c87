/**
 * Finds the handler of a request by method and path, with fastify. Requests for single keys bypass
 * it.
 *
 * fastify loads more than a hundred modules in each thread that serves HTTP. The server therefore
 * loads this file with the first request that needs it, or a few seconds after the start.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import Fastify, { type FastifyError, type FastifyReply, type FastifyRequest } from 'fastify'
import { assert } from '../../base/assert.ts'
import { type ErrorCode, ErrorTable } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { checkWriteFields } from './field-checks.ts'
import { keyPathStart } from './key-routes.ts'
import type { NodeRequest } from './node-request.ts'
import { allowedMethods, type OperationId, routes } from './route-table.ts'

export type Handlers = Readonly<Record<OperationId, (request: NodeRequest) => void>>
export type Router = (request: NodeRequest) => void

/**
 * Property that holds the `NodeRequest` while fastify has it. A `WeakMap` would keep all later
 * requests in memory until the next major collection.
 */
const requestKey: unique symbol = Symbol('request')
type KnownRequest = IncomingMessage & { [requestKey]?: NodeRequest }

/** Returns the error code for a status that fastify itself sets. */
function codeOfStatus(status: number | undefined): ErrorCode {
  switch (status) {
    case 400:
      return 'BAD_REQUEST'
    case 404:
      return 'ROUTE_NOT_FOUND'
    case 405:
      return 'METHOD_NOT_ALLOWED'
    case 413:
      return 'REQUEST_TOO_LARGE'
    case 414:
      return 'URI_TOO_LONG'
    case 415:
      return 'UNSUPPORTED_MEDIA_TYPE'
    default:
      return 'INTERNAL'
  }
}

function compileNothing(): never {
  throw new Error('Route schemas are not supported')
}

/** Stops fastify from responding to the request, and returns its `NodeRequest`. */
function requestOf(routed: FastifyRequest, reply: FastifyReply): NodeRequest {
  reply.hijack()
  const known: KnownRequest = routed.raw
  const request = known[requestKey]
  assert(request !== undefined, 'A request passed to fastify must have an NodeRequest')
  return request
}

function failWith(error: FastifyError, routed: FastifyRequest, reply: FastifyReply): void {
  const request = requestOf(routed, reply)
  if (request.begun) return
  const code = codeOfStatus(error.statusCode)
  if (code === 'INTERNAL') request.crash(error)
  else
    request.failWith(code, error.code === 'FST_ERR_BAD_URL' ? 'The path is not well encoded' : ErrorTable[code].title)
}

function failWithoutRoute(request: NodeRequest): void {
  const questionMark = request.target.indexOf('?')
  const path = questionMark === -1 ? request.target : request.target.slice(0, questionMark)
  const allowed = allowedMethods(path)
  if (allowed === undefined) request.failWith('ROUTE_NOT_FOUND', 'There is no such route')
  else
    request.failWith('METHOD_NOT_ALLOWED', `The allowed methods for this route are ${allowed}`, undefined, undefined, [
      'Allow',
      allowed,
    ])
}

/**
 * Creates a router that passes each request to the handler of its operation, or returns 404 or
 * 405.
 */
export async function createRouter(handlers: Handlers): Promise<Router> {
  const fastify = Fastify({
    logger: false,
    exposeHeadRoutes: true,
    // Bodies are read, limited and parsed by our own code.
    bodyLimit: Limits.batchBytesMax,
    routerOptions: {
      maxParamLength: Limits.targetCharactersMax,
      caseSensitive: true,
      ignoreTrailingSlash: false,
      querystringParser: () => ({}),
    },
    // Without these, fastify would load its own schema compilers.
    schemaController: { compilersFactory: { buildValidator: compileNothing, buildSerializer: compileNothing } },
    frameworkErrors: failWith,
  })
  fastify.removeAllContentTypeParsers()
  fastify.addContentTypeParser('*', (_request, _payload, done) => done(null))
  fastify.setErrorHandler(failWith)
  fastify.setNotFoundHandler((routed, reply) => failWithoutRoute(requestOf(routed, reply)))
  for (const route of routes) {
    const { method, path, operationId } = route
    if (path.startsWith(keyPathStart) && path.endsWith('{key}')) continue
    const handler = handlers[operationId]
    fastify.route({
      method,
      url: path.replace('{bucket}', ':bucket').replace('{key}', '*'),
      handler: (routed, reply) => {
        const request = requestOf(routed, reply)
        try {
          if (!request.safe) checkWriteFields(request.fields, route)
          handler(request)
        } catch (thrown) {
          request.crash(thrown)
        }
      },
    })
  }
  await fastify.ready()
  return (request) => {
    const incoming: KnownRequest = request.incoming
    incoming[requestKey] = request
    fastify.routing(incoming, request.response as ServerResponse)
  }
}
