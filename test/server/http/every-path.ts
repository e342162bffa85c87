/** Runs a test once for each way that a request can take through the server. */
import { test } from 'node:test'
import type { HttpServerOptions } from '../../../src/server/http/server.ts'
import { createCertificate, pemOf } from '../../support/certificates.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { withoutTier } from '../../tier.ts'
import { Harness, type RequestPath } from './http-harness.ts'

export type Start = (options?: Partial<HttpServerOptions>) => Promise<Harness>

const certificate = pemOf(await createCertificate(temporaryDirectory(), 'localhost'))

/**
 * Declares a test with one subtest per path, and a slow one that repeats them under TLS. The
 * harness asserts that its path served the requests. A test that needs plain TCP sets `tls` to
 * false.
 */
export function testEveryPath(title: string, body: (start: Start) => Promise<void>, { tls = true } = {}): void {
  const declare = (name: string, transport: Pick<RequestPath, 'tls'>): void =>
    void test(name, async (context) => {
      for (const through of ['fast path', 'fastify'] as const)
        await context.test(through, () => body((options) => Harness.start(options, { through, ...transport })))
    })
  declare(title, {})
  if (tls) declare(`${withoutTier(title)}, under TLS (slow)`, { tls: certificate })
}
