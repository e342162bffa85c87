/** Runs a test once for each way that a request can take through the server. */
import { test } from 'node:test'
import type { HttpServerOptions } from '../../../src/server/http/server.ts'
import { createCertificate, pemOf } from '../../support/certificates.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { Harness, type RequestPath } from './http-harness.ts'

export type Start = (options?: Partial<HttpServerOptions>) => Promise<Harness>

const tls = pemOf(await createCertificate(temporaryDirectory(), 'localhost'))

const paths: Record<string, RequestPath> = {
  'fast path': { through: 'fast path' },
  fastify: { through: 'fastify' },
  'fast path, TLS': { through: 'fast path', tls },
  'fastify, TLS': { through: 'fastify', tls },
}

/**
 * Declares a test with one subtest per path. The harness asserts that its path served the requests.
 * A test that needs plain TCP sets `tls` to false.
 */
export function testEveryPath(title: string, body: (start: Start) => Promise<void>, { tls = true } = {}): void {
  test(title, async (context) => {
    for (const [name, path] of Object.entries(paths))
      if (tls || path.tls === undefined) await context.test(name, () => body((options) => Harness.start(options, path)))
  })
}
