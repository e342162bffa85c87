/**
 * Chooses the ports of `dev`. Stores the peer ports of `dev --nodes`, so that the nodes find each
 * other again after a restart.
 *
 *   <data directory>/dev.json    { "version": 1, "peerPorts": [40117, 40121, null] }
 *
 * The ports are those of n1, n2 and so on. null is an unknown port. If the port of a node is taken,
 * the node gets a new one, and the others update its address. Most nodes must be reachable for
 * that, so only one port may change at a time. A file that is unreadable or has another version
 * counts as empty.
 *
 * With `--sites`, the file also has the site of each node, and the ports are those of the proxy.
 */

import { existsSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { tryParseJson } from '../../base/json.ts'
import type { Address } from '../../node/transport/peer-address.ts'
import { probeBind } from '../../os/address.ts'
import { type ResolvedSettings, redisPortDefault } from '../settings.ts'

/** Maximum number of nodes. They all share the memory and processors of this machine. */
export const devNodesMax = 9

/** All nodes run on this machine. */
export const peerHost = '127.0.0.1'

export type PeerPorts = readonly (number | undefined)[]

const version = 1

export function encodePeerPorts(ports: PeerPorts, sites?: readonly string[]): string {
  return `${JSON.stringify({ version, peerPorts: Array.from(ports, (port) => port ?? null), sites })}\n`
}

/** Parses the file's content. Returns no ports if it is invalid. */
export function decodePeerPorts(text: string): PeerPorts {
  const { version: found, peerPorts } = fieldsOf(text)
  if (found !== version || !Array.isArray(peerPorts)) return []
  return peerPorts.map((port) => (Number.isInteger(port) && port > 0 && port < 65_536 ? port : undefined))
}

const fieldsOf = (text: string) => (tryParseJson(text) ?? {}) as Readonly<Record<string, unknown>>
const fileOf = (directory: string): string => join(directory, 'dev.json')

function readOrEmpty(directory: string): string {
  try {
    return readFileSync(fileOf(directory), 'utf8')
  } catch {
    return ''
  }
}

export const readPeerPorts = (directory: string): PeerPorts => decodePeerPorts(readOrEmpty(directory))

/** Returns the site of each node in `directory`, or undefined if the nodes have no sites. */
export function readDevSites(directory: string): readonly string[] | undefined {
  const { sites } = fieldsOf(readOrEmpty(directory))
  return Array.isArray(sites) ? sites : undefined
}

/** Returns the data directories of the nodes that `dev` created in `directory`, or [] if it created none. */
export function devNodeDirectories(directory: string): readonly string[] {
  if (!existsSync(fileOf(directory))) return []
  const names = readdirSync(directory).filter((name) => /^n[1-9]$/.test(name))
  return names.sort().map((name) => join(directory, name))
}

/** Replaces the file atomically. @throws the error of the file system */
export function writePeerPorts(directory: string, ports: PeerPorts, sites?: readonly string[]): void {
  const file = fileOf(directory)
  writeFileSync(`${file}.new`, encodePeerPorts(ports, sites), { flush: true })
  renameSync(`${file}.new`, file)
}

/** Returns a free port: `wanted`, or any if that is 0. Returns undefined if `wanted` is in use. */
export function freePort(wanted = 0): Promise<number | undefined> {
  return probeBind(peerHost, wanted).catch(() => undefined)
}

/** Returns the addresses of `count` nodes, with ports in a row. Port 0 stays 0. */
export function consecutiveAddresses({ host, port }: Address, count: number): Address[] {
  return Array.from({ length: count }, (_, index) => ({ host, port: port === 0 ? 0 : port + index }))
}

/** How far beyond its default `dev` looks for a Redis port. After that, the system chooses one. */
const redisPortsTried = 100

/**
 * Returns the Redis addresses of `count` nodes. Without `--redis`, they are on loopback and skip
 * ports in use, because a developer's machine often runs Redis too.
 */
export async function devRedisAddresses(
  { http, redis }: Pick<ResolvedSettings['values'], 'http' | 'redis'>,
  count: number,
): Promise<Address[]> {
  if (redis !== undefined) return consecutiveAddresses(redis, count)
  const httpPorts = consecutiveAddresses(http, count).map(({ port }) => port)
  const ports: number[] = []
  // If the system chooses the HTTP ports, several clusters may start at once and compete for ports.
  const end = http.port === 0 ? 0 : redisPortDefault + redisPortsTried
  for (let port = redisPortDefault; port < end && ports.length < count; port++) {
    if (!httpPorts.includes(port) && (await freePort(port)) !== undefined) ports.push(port)
  }
  return httpPorts.map((_, index) => ({ host: peerHost, port: ports[index] ?? 0 }))
}
