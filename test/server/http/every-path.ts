/** Runs a test once for each way that a request can take through the server. */
import { test } from 'node:test'
import type { HttpServerOptions } from '../../../src/server/http/server.ts'
import { Harness, type RequestPath } from './http-harness.ts'

export type Start = (options?: Partial<HttpServerOptions>) => Promise<Harness>

const paths: Record<string, RequestPath> = {
  'fast path': { through: 'fast path' },
  fastify: { through: 'fastify' },
}

/** Declares a test with one subtest per path. The harness asserts that its path served the requests. */
export function testEveryPath(title: string, body: (start: Start) => Promise<void>): void {
  test(title, async (context) => {
    for (const [name, path] of Object.entries(paths))
      await context.test(name, () => body((options) => Harness.start(options, path)))
  })
}
