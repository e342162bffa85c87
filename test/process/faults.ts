/** The test side of the fault hook: the environment that loads it, and its orders. */
import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { until } from '../support/wait.ts'
import type { Faults } from './fault-hook.ts'

/** Returns the environment that loads the fault hook into a server process. */
export function faultEnvironment(faults: Faults): Record<string, string> {
  const hook = pathToFileURL(join(import.meta.dirname, 'fault-hook.ts')).href
  const options = [process.env['NODE_OPTIONS'] ?? '', `--import=${hook}`].join(' ').trim()
  return { NODE_OPTIONS: options, SUNWISE_TEST_FAULTS: JSON.stringify(faults) }
}

/** Gives an order to the worker of a shard. Resolves when the worker has taken it. */
export async function giveOrder(orders: string, shard: number, what: string): Promise<void> {
  mkdirSync(orders, { recursive: true })
  const path = join(orders, `shard-${shard}`)
  writeFileSync(`${path}.new`, what)
  renameSync(`${path}.new`, path)
  await until(`shard ${shard} takes the order "${what}"`, () => !existsSync(path))
}

/** Makes some calls of node:fs hang in the worker of a shard, until the returned function is called. */
export async function hangCalls(orders: string, shard: number, calls: readonly string[]): Promise<() => void> {
  const name = `hanging-${shard}`
  mkdirSync(orders, { recursive: true })
  writeFileSync(join(orders, name), '')
  await giveOrder(orders, shard, `block ${calls.join(',')} ${name}`)
  return () => rmSync(join(orders, name))
}
