/** Fills the console with long names and with trouble, and finds what does not fit on the screen. */
import type { Page } from 'playwright-core'
import type { ClusterLoad } from '../../src/cluster/load.ts'
import type { ConsoleNode } from './console-cluster.ts'

const bucket = 'customer_sessions_production_europe_west_archive_2027'
const user = 'checkout_service_production_europe_west_reader'
const key = `tenant:${'0123456789abcdef'.repeat(6)}:cart`
const hostOf = (index: number): string => `sunwise-${index}.sunwise.production-eu.svc.cluster.local`

const trouble = {
  refusals: [
    {
      command: 'BRPOPLPUSH',
      reason: 'lists',
      why: 'Sunwise has no lists',
      advice: 'Keep the queues of this application in Redis or Valkey.',
      bucket,
      user,
      count: 1_234_567,
      atMs: 0,
      nodes: ['db1', 'db2'],
    },
  ],
  keys: [
    {
      bucket,
      key,
      key64: btoa(key),
      keyBytes: key.length,
      readsPerSecond: 1200,
      writesPerSecond: 340,
      bytesPerSecond: 5e6,
    },
  ],
  slowRequests: [
    {
      atMs: 0,
      node: 'db1',
      user,
      bucket,
      key,
      operation: 'put',
      bytes: 123_456,
      durationMs: 1234,
      waitsMs: { queue: 0, disk: 0, replica: 1234, leader: 0, cpu: 0, pause: 0, other: 0 },
      cause: 'replica',
      waitedFor: 'the disk of db2',
    },
  ],
} satisfies Partial<ClusterLoad>

/**
 * Stores long names until the result is disposed. The page also sees host names for the nodes,
 * refusals and slow requests.
 */
export async function crowd(node: ConsoleNode, page: Page): Promise<AsyncDisposable> {
  await node.json('PUT', `/v1/buckets/${bucket}`, {})
  await node.json('PUT', '/v1/buckets/crowded', { conflict: 'merge' })
  await node.json('PUT', `/v1/users/${user}`, { role: 'read', buckets: [bucket], password: 'password of the reader' })
  await node.json('POST', '/v1/tokens', { user, description: `token_of_${user}` })
  await node.json('PATCH', `/v1/kv/crowded/${key}`, { set: { [user]: key, note: 'gift' }, increment: { pear: 4 } })
  const path = `/v1/kv/${bucket}/${key}`
  await node.json('PUT', path, { owner: user })
  const context = String((await node.request('GET', path)).headers['sunwise-context'])
  for (const item of ['pear', key]) await node.json('PUT', path, { owner: user, item }, { 'sunwise-context': context })
  await page.route(/\/v1\/(status|load|cluster)/, async (route) => {
    // The test may end during a poll.
    const response = await route.fetch().catch(() => undefined)
    const json = await response?.json().catch(() => undefined)
    if (response === undefined || json === undefined) return route.abort()
    const text = JSON.stringify(response.url().includes('/load') ? { ...json, ...trouble } : json)
    await route.fulfill({ response, body: text.replace(/\bdb(\d)\b/g, (_, number) => hostOf(number - 1)) })
  })
  return {
    async [Symbol.asyncDispose]() {
      for (const each of [`users/${user}`, `buckets/${bucket}`, 'buckets/crowded'])
        await node.json('DELETE', `/v1/${each}`)
    },
  }
}

/** The address of each view, and a text that it shows when its data has arrived. */
export const views = {
  overview: ['overview', 'Recent events'],
  load: ['load', 'BRPOPLPUSH'],
  ring: ['ring?partition=1', 'Partition 1'],
  keys: [`keys?bucket=${bucket}`, 'tenant:'],
  siblings: [`keys?bucket=${bucket}&key=${key}`, 'Merged value'],
  map: [`keys?bucket=crowded&key=${key}`, 'gift'],
  members: ['members', hostOf(0)],
  buckets: ['buckets', bucket],
  users: ['users', `token_of_${user}`],
} as const

/** Returns what is wrong with the layout. Siblings may scroll sideways, so they are left out. */
export function layoutFaults(page: Page): Promise<string[]> {
  return page.locator('html').evaluate((root) => {
    const faults: string[] = []
    const all = (selector: string) => [...root.querySelectorAll(selector)].filter((each) => !each.closest('.siblings'))
    if (root.scrollWidth > root.clientWidth) faults.push('The page scrolls sideways')
    for (const element of all('button, a, input, select, .plot-tooltip')) {
      const { left, right } = element.getBoundingClientRect()
      if (left < 0 || right > root.clientWidth + 1) faults.push(`Off the screen: ${element.outerHTML.slice(0, 200)}`)
    }
    // Content that is wider than its cell overprints the next one.
    for (const element of all('td, .table, .card, .dialog-body')) {
      if (element.scrollWidth > element.clientWidth + 1) faults.push(`Overflows: ${element.textContent.slice(0, 200)}`)
    }
    return faults
  })
}
