/** Serves the web console. Its files hold no data, so they need no login. */

import { text } from '../../../base/json-schema.ts'
import { reasonsNotReady } from '../../services.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import type { Route, RouteResponse } from '../route.ts'
import { type ConsoleFileName, consoleFile, consoleFiles } from './console-files.ts'

/** Trusted types make the browser refuse `innerHTML`, so no mistake can turn a value into markup. */
const policy = [
  "default-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "object-src 'none'",
  "require-trusted-types-for 'script'",
].join('; ')

function respondWithFile(request: NodeHttpRequest, name: ConsoleFileName, status = 200): void {
  consoleFile(name)
    .then(({ plain, gzipped, etag }) => {
      if (request.over || request.gone) return request.abandon()
      const headers = [
        ['Content-Security-Policy', policy],
        ['X-Content-Type-Options', 'nosniff'],
        ['Vary', 'Accept-Encoding'],
        status === 200 ? ['ETag', etag] : ['Retry-After', '1'],
      ].flat()
      // A 304 would hide the 503 of a node that is not ready.
      if (status === 200 && request.fields.ifNoneMatch === etag) return request.respond(304, headers, undefined)
      // `gzip;q=0` means that the client does not accept gzip.
      const isGzipped = /\bgzip\b(?!;\s*q=0(\.0*)?\s*(,|$))/.test(request.incoming.headers['accept-encoding'] ?? '')
      headers.push('Content-Type', `${consoleFiles[name]}; charset=utf-8`)
      if (isGzipped) headers.push('Content-Encoding', 'gzip')
      request.respond(status, headers, isGzipped ? gzipped : plain)
    })
    .catch((thrown) => request.crash(thrown))
}

function fileResponse(description: string, name: ConsoleFileName): RouteResponse {
  return { description, content: { [consoleFiles[name]]: text } }
}

const unchanged = { description: 'The file has the etag in If-None-Match' }

function assetRoute(operationId: string, name: ConsoleFileName, what: string): Route {
  return {
    operationId,
    method: 'GET',
    path: `/console/${name}`,
    access: 'public',
    isProbe: true,
    summary: `Returns the ${what} of the web console`,
    responses: { 200: fileResponse('The file', name), 304: unchanged },
    handle: (request) => respondWithFile(request, name),
  }
}

export const consoleRoutes: readonly Route[] = [
  {
    operationId: 'getConsole',
    method: 'GET',
    path: '/',
    access: 'public',
    // A load balancer whose health check has no configured path requests `/`, so the page has the
    // status of `/readyz`. Browsers show it even with 503.
    isProbe: true,
    summary: 'Returns the web console, with the status of /readyz',
    responses: {
      200: fileResponse('The page', 'index.html'),
      304: unchanged,
      503: fileResponse('The same page, from a node that is not ready', 'index.html'),
    },
    handle: (request) =>
      respondWithFile(request, 'index.html', reasonsNotReady(request.httpContext).length === 0 ? 200 : 503),
  },
  assetRoute('getConsoleScript', 'main.js', 'script'),
  assetRoute('getConsoleStyles', 'main.css', 'style sheet'),
  assetRoute('getConsoleIcon', 'icon.svg', 'icon'),
]
