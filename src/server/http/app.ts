/**
 * Serves every request that the fast path does not take, with fastify.
 *
 *     router -> onRequest: Host and Origin, credentials, the route's access rule
 *            -> validation of path, query and headers -> JSON body, if declared -> handler
 *
 * Handlers respond through the `NodeHttpRequest`, which counts responses and limits their memory.
 * So fastify's reply and serializers are not used. Bodies are read under the server's memory budget
 * (request-body.ts), so its body parsers are not used either.
 */
import type { IncomingMessage } from 'node:http'
import Fastify, { type FastifyInstance, type FastifyReply, type FastifyRequest } from 'fastify'
import { assert } from '../../base/assert.ts'
import { ConnectionLimits } from '../../config.ts'
import { roles } from '../../model/names.ts'
import { checkWriteFields } from './field-checks.ts'
import { checkRequest } from './request-checks.ts'
import { authorize, refuse } from './requests/access.ts'
import { readJsonBody } from './requests/json-body.ts'
import type { NodeHttpRequest } from './requests/node-request.ts'
import type { Access, Route, RouteInput } from './route.ts'
import { compileValidator, requestSchemaOf, urlOf } from './route-schema.ts'
import { devLinkRoute } from './routes/dev-link-route.ts'
import { routes } from './routes/routes.ts'

/** Responds to a request, also with errors. Never throws. */
export type App = (request: NodeHttpRequest) => void

declare module 'fastify' {
  interface FastifyContextConfig {
    /** Missing only if no route matches. */
    readonly route?: Route
  }
}

/**
 * The property of Node's message that holds the `NodeHttpRequest` while fastify routes it. With a
 * `WeakMap`, finished requests would stay in memory until the next major garbage collection.
 */
const requestKey: unique symbol = Symbol('request')
type KnownMessage = IncomingMessage & { [requestKey]?: NodeHttpRequest }

const methods = ['GET', 'HEAD', 'PUT', 'DELETE', 'POST', 'PATCH', 'OPTIONS']

function requestOf({ raw }: FastifyRequest): NodeHttpRequest {
  const request = (raw as KnownMessage)[requestKey]
  assert(request !== undefined, 'A request passed to fastify must have a NodeRequest')
  return request
}

/** Takes the response over from fastify. */
function takeOver(routed: FastifyRequest, reply: FastifyReply): NodeHttpRequest {
  reply.hijack()
  return requestOf(routed)
}

/**
 * Returns the path for the router. The router decodes paths as UTF-8, but a key may have any bytes.
 * So the path is encoded once more, and the router returns parameters exactly as they were sent.
 */
function routedPathOf({ url = '', method }: IncomingMessage): string {
  const [path = ''] = url.split('?', 1)
  // A load balancer whose health check has no configured path requests `*` or `/`.
  // console-routes.ts serves `/`.
  if (path === '*' && ['GET', 'HEAD', 'OPTIONS'].includes(method ?? '')) return '/readyz'
  // The router would match any other URL (`GET http://user@host/path`) by its path. Send it to a
  // path without a route, where `checkRequest` refuses it.
  return path.startsWith('/') ? path.replace(/[%#]/g, encodeURIComponent) : '/no-route'
}

/**
 * Checks the headers and the credentials. It runs before any body is read, and also if no route
 * matches, so that a client without credentials cannot learn which routes or buckets exist.
 */
function onRequest(routed: FastifyRequest, reply: FastifyReply, proceed: () => void): void {
  const request = requestOf(routed)
  const { route } = routed.routeOptions.config
  const fail = (thrown: unknown): void => refuse(takeOver(routed, reply), thrown)
  try {
    // A probe is a route for load balancers or metrics scrapers. They may send no Host or their own
    // name, and the node would look unhealthy if it refused them.
    if (route?.isProbe !== true) checkRequest(request)
  } catch (thrown) {
    return fail(thrown)
  }
  // A load balancer would reuse this unauthenticated connection for its next health check. The
  // login deadline (admission.ts) could close it just when that check arrives, and the check would
  // fail. So close the connection right after the response.
  if (route?.access === 'public' && request.connection.user === undefined) request.connection.dismiss()
  // Every user has the role `monitor`, so a path without a route needs only valid credentials.
  ifAllowed(routed, route?.access ?? 'monitor', proceed, fail)
}

function ifAllowed(
  routed: FastifyRequest,
  access: Access,
  proceed: () => void,
  fail?: (thrown: unknown) => void,
): void {
  const { bucket } = routed.params as { readonly bucket?: string }
  if (access === 'public') proceed()
  else authorize(requestOf(routed), access, bucket, () => proceed(), fail)
}

function handle(route: Route, routed: FastifyRequest, reply: FastifyReply): void {
  const request = takeOver(routed, reply)
  request.excusedMs = request.httpContext.clock.monotonicMs() - request.startedAtMs
  const { params, query } = routed as unknown as RouteInput<unknown>
  const run = (body: unknown): void => route.handle(request, { params, query, body })
  try {
    if (!request.safe && route.isProbe !== true) checkWriteFields(request.fields, route)
    if (route.body === undefined) run(undefined)
    // Check access again, because the credentials may have been revoked while the body arrived.
    else readJsonBody(request, route.body, (body) => ifAllowed(routed, route.access, () => run(body)))
  } catch (thrown) {
    request.crash(thrown)
  }
}

function failWithoutPlan(fastify: FastifyInstance, request: NodeHttpRequest): void {
  const url = request.incoming.url ?? ''
  const allowed = methods.filter((method) => fastify.findRoute({ method, url }) !== null).join(', ')
  if (allowed === '') return request.failWith('ROUTE_NOT_FOUND', 'There is no such route')
  const detail = `The allowed methods for this route are ${allowed}`
  request.failWithHeaders('METHOD_NOT_ALLOWED', detail, ['Allow', allowed])
}

/** Returns the methods of a route. A GET also serves HEAD, unless the path has a HEAD route. */
function methodsOf({ method, path, isProbe }: Route, all: readonly Route[]): string[] {
  const servesHead = method === 'GET' && !all.some((other) => other.method === 'HEAD' && other.path === path)
  return [method, ...(servesHead ? ['HEAD'] : []), ...(isProbe ? ['OPTIONS'] : [])]
}

/**
 * Creates the fastify instance that serves routes.
 * @throws Error if a route declares no access rule, also one that is added to the instance later
 */
export function createFastify(served: readonly Route[]): FastifyInstance {
  const fail = (error: Error, routed: FastifyRequest, reply: FastifyReply): void => takeOver(routed, reply).crash(error)
  const fastify = Fastify({
    exposeHeadRoutes: false,
    rewriteUrl: (incoming) => routedPathOf(incoming) + /\?.*|$/.exec(incoming.url ?? '')![0],
    routerOptions: {
      // Node refuses a target above this length. The router must match all shorter ones, so that a
      // key that is too long gets an error that says so, and not "no such route".
      maxParamLength: ConnectionLimits.headerBytesMax,
      // The validator parses the query, because it knows the parameters of the route.
      querystringParser: (text) => ({ text }),
    },
    // Without these, fastify would load its own compilers, which doubles its load time.
    schemaController: {
      compilersFactory: { buildValidator: () => compileValidator as never, buildSerializer: () => undefined as never },
    },
    frameworkErrors: fail,
  })
  // Declare that no method has a body, so that fastify leaves all bodies to request-body.ts.
  for (const method of ['PUT', 'DELETE', 'POST', 'PATCH', 'OPTIONS', 'QUERY']) {
    fastify.addHttpMethod(method, { hasBody: false, overrideExisting: true })
  }
  fastify.addHook('onRoute', ({ method, url, config }) => {
    const isDeclared = ['public', ...roles].some((access) => access === config?.route?.access)
    if (!isDeclared) throw new Error(`The route ${method} ${url} must declare its access`)
  })
  fastify.addHook('onRequest', onRequest)
  fastify.setErrorHandler(fail)
  fastify.setNotFoundHandler((routed, reply) => failWithoutPlan(fastify, takeOver(routed, reply)))
  for (const route of served) {
    fastify.route({
      method: methodsOf(route, served),
      url: urlOf(route),
      config: { route },
      schema: requestSchemaOf(route),
      handler: (routed, reply) => handle(route, routed, reply),
    })
  }
  return fastify
}

export async function createApp(hasDevLink: boolean): Promise<App> {
  const fastify = createFastify(hasDevLink ? [...routes, devLinkRoute] : routes)
  await fastify.ready()
  return (request) => {
    const incoming: KnownMessage = request.incoming
    incoming[requestKey] = request
    try {
      fastify.routing(incoming, request.response)
    } catch (thrown) {
      request.crash(thrown)
    }
  }
}
