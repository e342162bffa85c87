/** What the tests of server commands share. */
import assert from 'node:assert/strict'
import { after, type TestContext } from 'node:test'
import type { ServerOptions } from '../../../../src/node/server.ts'
import { type Resp, RespClient, startRedisServer } from '../../../support/redis.ts'

/**
 * Returns a function that connects to a node until the test ends. The tests of a file share that
 * node. The first of them starts it, so a tier that runs none of them does not pay for it.
 */
export function useServer(options: Partial<ServerOptions> = {}): (t: TestContext) => Promise<RespClient> {
  let server: ReturnType<typeof startRedisServer> | undefined
  after(async () => (await server)?.close())
  return async (t) => {
    server ??= startRedisServer(options)
    const client = await RespClient.connect((await server).port)
    t.after(() => client.close())
    return client
  }
}

export function errorOf(reply: Resp): string {
  assert.ok(typeof reply === 'object' && reply !== null && 'error' in reply, `Expected an error, got ${reply}`)
  return reply.error
}

/** Parses the text of INFO. */
export function fieldsOf(reply: Resp): Record<string, string> {
  return Object.fromEntries([...String(reply).matchAll(/^(\w+):(.*)\r$/gm)].map(([, name, value]) => [name, value]))
}

export function numbered(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, index) => `${prefix}${index}`)
}

export async function setAll(client: RespClient, keys: readonly string[]): Promise<void> {
  for (const reply of await Promise.all(keys.map((key) => client.call('SET', key, 'v')))) assert.equal(reply, 'OK')
}

/** Scans to the end, with the next client for each call. `between` runs after each call. */
export async function scanAll(
  clients: readonly RespClient[],
  options: readonly (string | number)[],
  between?: (keys: readonly string[]) => Promise<unknown>,
): Promise<string[]> {
  const found: string[] = []
  for (let calls = 0, cursor = '0'; calls === 0 || cursor !== '0'; calls++) {
    assert.ok(calls < 2000, 'The scan must end')
    const [next, keys] = (await clients[calls % clients.length]!.call('SCAN', cursor, ...options)) as [string, string[]]
    assert.ok(Number.isSafeInteger(Number(next)), `The cursor ${next} must fit in a number`)
    cursor = next
    found.push(...keys)
    await between?.(keys)
  }
  return found
}
