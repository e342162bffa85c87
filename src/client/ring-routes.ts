/**
 * Finds the endpoints that hold a key. `/v1/cluster` returns the id of the node at an endpoint, and
 * `/v1/ring` the node ids of each partition's replicas. Nodes are matched by id, so the client uses
 * only the addresses that its caller configured.
 *
 * Routing is an optimization: any node serves every key, at the cost of one more hop. So nodes
 * without an endpoint are skipped, and an outdated ring does no harm.
 */

import { ClusterLimits, Limits } from '../config.ts'
import { slotOfKey } from '../model/slots.ts'
import { isObject, stringIn } from './http-response.ts'

/** Node ids of each partition's replicas, the preferred one first. */
export type Ring = { readonly epoch: number; readonly partitions: readonly (readonly string[])[] }

/** The node at an endpoint, and its current epoch. `site` is undefined in a cluster of one site. */
export type ServerIdentity = { readonly nodeId: string; readonly epoch: number; readonly site: string | undefined }

/** Parses a response of `/v1/cluster`. Returns undefined if it is invalid. */
export function identityIn(document: unknown): ServerIdentity | undefined {
  if (!isObject(document)) return undefined
  const nodeId = stringIn(document, 'nodeId')
  const { epoch, members } = document
  if (nodeId === undefined || typeof epoch !== 'number') return undefined
  const site = stringIn(document, 'site')
  const hasOtherSite = Array.isArray(members) && members.some((member) => isObject(member) && member['site'] !== site)
  return { nodeId, epoch, site: hasOtherSite ? site : undefined }
}

/** Returns the id of the store in a response of `/v1/cluster`, or in a problem document. */
export function storeIdIn(document: unknown): string | undefined {
  const id = isObject(document) ? (stringIn(document, 'clusterId') ?? stringIn(document, 'storeId')) : undefined
  // The id becomes part of a header line.
  return id?.match(/^\w{1,64}$/)?.[0]
}

/** Parses a response of `/v1/ring`. Returns undefined if any part of it is invalid. */
export function ringIn(document: unknown): Ring | undefined {
  if (!isObject(document)) return undefined
  const { epoch, partitions: rows } = document
  if (typeof epoch !== 'number' || !Array.isArray(rows)) return undefined
  if (rows.length === 0 || rows.length > ClusterLimits.partitionsMax || !Number.isInteger(Math.log2(rows.length)))
    return undefined
  const partitions: (readonly string[])[] = []
  for (const [index, row] of rows.entries()) {
    const replicas: unknown = isObject(row) && row['partition'] === index ? row['replicas'] : undefined
    if (!Array.isArray(replicas) || !replicas.every((nodeId): nodeId is string => typeof nodeId === 'string'))
      return undefined
    partitions.push(replicas)
  }
  return { epoch, partitions }
}

/** Returns the node ids of the key's replicas, the preferred one first. */
export function replicasOf(ring: Ring, key: Uint8Array): readonly string[] {
  const slot = slotOfKey(key, 0, key.length)
  return ring.partitions[Math.floor((slot * ring.partitions.length) / Limits.slots)]!
}
