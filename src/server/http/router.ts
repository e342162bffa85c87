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
import type { Exchange } from './exchange.ts'
import { checkWriteFields } from './field-checks.ts'
import { keyPathStart } from './key-routes.ts'
import { allowedMethods, type OperationId, routes } from './route-table.ts'

export type Handlers = Readonly<Record<OperationId, (exchange: Exchange) => void>>
export type Router = (exchange: Exchange) => void

/**
 * Property that holds the exchange while fastify has the request. A `WeakMap` would keep all later
 * requests in memory until the next major collection.
 */
const exchangeKey: unique symbol = Symbol('exchange')
type KnownRequest = IncomingMessage & { [exchangeKey]?: Exchange }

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

/** Stops fastify from answering the request, and returns its exchange. */
function exchangeOf(request: FastifyRequest, reply: FastifyReply): Exchange {
  reply.hijack()
  const known: KnownRequest = request.raw
  const exchange = known[exchangeKey]
  assert(exchange !== undefined, 'A request passed to fastify must have an exchange')
  return exchange
}

function failWith(error: FastifyError, request: FastifyRequest, reply: FastifyReply): void {
  const exchange = exchangeOf(request, reply)
  if (exchange.begun) return
  const code = codeOfStatus(error.statusCode)
  if (code === 'INTERNAL') exchange.crash(error)
  else
    exchange.failWith(code, error.code === 'FST_ERR_BAD_URL' ? 'The path is not well encoded' : ErrorTable[code].title)
}

function failWithoutRoute(exchange: Exchange): void {
  const questionMark = exchange.target.indexOf('?')
  const path = questionMark === -1 ? exchange.target : exchange.target.slice(0, questionMark)
  const allowed = allowedMethods(path)
  if (allowed === undefined) exchange.failWith('ROUTE_NOT_FOUND', 'There is no such route')
  else
    exchange.failWith('METHOD_NOT_ALLOWED', `The allowed methods for this route are ${allowed}`, undefined, undefined, [
      'Allow',
      allowed,
    ])
}

/**
 * Creates a router that passes each exchange to the handler of its operation, or answers 404 or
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
  fastify.setNotFoundHandler((request, reply) => failWithoutRoute(exchangeOf(request, reply)))
  for (const route of routes) {
    const { method, path, operationId } = route
    if (path.startsWith(keyPathStart) && path.endsWith('{key}')) continue
    const handler = handlers[operationId]
    fastify.route({
      method,
      url: path.replace('{bucket}', ':bucket').replace('{key}', '*'),
      handler: (request, reply) => {
        const exchange = exchangeOf(request, reply)
        try {
          if (!exchange.safe) checkWriteFields(exchange.fields, route)
          handler(exchange)
        } catch (thrown) {
          exchange.crash(thrown)
        }
      },
    })
  }
  await fastify.ready()
  return (exchange) => {
    const request: KnownRequest = exchange.request
    request[exchangeKey] = exchange
    fastify.routing(request, exchange.response as ServerResponse)
  }
}
