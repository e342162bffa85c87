/**
 * What clients in cluster mode read. Any node serves any key, so no reply is ever MOVED. The slots
 * point at the leaders only to save a hop. Every node is a master without replicas.
 */

import type { ClusterLeaders, RedisAddress } from '../../../cluster/admin-requests.ts'
import { slotOfKey } from '../../../cluster/slots.ts'
import { Limits } from '../../../config.ts'
import { settled } from '../../../os/settled.ts'
import { bytesOf } from '../../../redis/binary-text.ts'
import { mapOf, ok, type Reply } from '../../../redis/reply.ts'
import type { RedisClient, ServerCommand } from '../client.ts'
import { linesOf } from './info.ts'

const slotsPerPartition = Limits.slots / Limits.partitions

/** A node as cluster clients see it. Each of its `ranges` is a first and a last slot. */
type Master = RedisAddress & { readonly id: string; readonly isSelf: boolean; readonly ranges: [number, number][] }

/** Clients expect 40 hexadecimal digits. */
function redisIdOf(nodeId: string): string {
  return nodeId.padEnd(40, '0')
}

/** Returns the leaders of the partitions. Outside of a cluster, that is this node. */
export async function leadersOf(client: RedisClient): Promise<ClusterLeaders> {
  const { cluster, nodeId } = client.server.services
  if (cluster === undefined) {
    const { localAddress = '', localPort: port = 0 } = client.socket
    const nodes = [{ nodeId, host: localAddress.replace(/^::ffff:/, ''), port }]
    return { epoch: 0, nodes, leaders: Array(Limits.partitions).fill(nodeId), replicas: 1 }
  }
  return (await settled<unknown>((done) => cluster.query({ about: 'leaders' }, done))) as ClusterLeaders
}

async function mastersOf(
  client: RedisClient,
): Promise<{ readonly epoch: number; readonly masters: readonly Master[] }> {
  const { epoch, nodes, leaders } = await leadersOf(client)
  const self = client.server.services.nodeId
  const masters = new Map<string, Master>()
  for (const { nodeId, host, port } of nodes)
    masters.set(nodeId, { id: redisIdOf(nodeId), host, port, isSelf: nodeId === self, ranges: [] })
  for (const [partition, leader] of leaders.entries()) {
    const { ranges } = masters.get(leader)!
    const first = partition * slotsPerPartition
    if (leaders[partition - 1] === leader) ranges.at(-1)![1] += slotsPerPartition
    else ranges.push([first, first + slotsPerPartition - 1])
  }
  return { epoch, masters: [...masters.values()] }
}

async function slots(client: RedisClient): Promise<Reply> {
  const { masters } = await mastersOf(client)
  return masters
    .flatMap(({ host, port, id, ranges }) => ranges.map((range) => [...range, [host, port, id, mapOf([])]] as const))
    .sort(([a], [b]) => a - b)
}

async function shards(client: RedisClient): Promise<Reply> {
  const { masters } = await mastersOf(client)
  return masters.map(({ id, host, port, ranges }) => {
    const node = { id, port, ip: host, endpoint: host, role: 'master', 'replication-offset': 0, health: 'online' }
    return mapOf(['slots', ranges.flat(), 'nodes', [mapOf(Object.entries(node).flat())]])
  })
}

async function nodes(client: RedisClient): Promise<Reply> {
  const { epoch, masters } = await mastersOf(client)
  const lines = masters.map(({ id, host, port, isSelf, ranges }) => {
    const head = `${id} ${host}:${port}@0 ${isSelf ? 'myself,' : ''}master - 0 0 ${epoch} connected`
    return `${head}${ranges.map(([first, last]) => ` ${first}-${last}`).join('')}\n`
  })
  return { type: 'verbatim', text: lines.join('') }
}

async function info(client: RedisClient): Promise<Reply> {
  const { epoch, masters } = await mastersOf(client)
  const text = linesOf({
    cluster_state: 'ok',
    cluster_slots_assigned: Limits.slots,
    cluster_known_nodes: masters.length,
    cluster_size: masters.filter(({ ranges }) => ranges.length > 0).length,
    cluster_current_epoch: epoch,
  })
  return { type: 'verbatim', text }
}

const common = { group: 'cluster', role: 'monitor', arity: 2, syntax: '' } as const

export const clusterCommands: readonly ServerCommand[] = [
  {
    ...common,
    name: 'cluster|slots',
    summary: 'Returns a live node for each slot, its leader if possible.',
    serve: slots,
  },
  { ...common, name: 'cluster|shards', summary: 'Returns the live nodes and their slots.', serve: shards },
  { ...common, name: 'cluster|nodes', summary: 'Returns the live nodes and their slots, as text.', serve: nodes },
  {
    ...common,
    name: 'cluster|info',
    summary: 'Counts the live nodes. Its state is always `ok`, so use `sunwise status` to monitor a cluster.',
    serve: info,
  },
  {
    ...common,
    name: 'cluster|keyslot',
    arity: 3,
    syntax: 'key',
    summary: 'Returns the slot of a key.',
    serve: (_client, args) => slotOfKey(bytesOf(args[2]!), 0, args[2]!.length),
  },
  {
    ...common,
    name: 'cluster|myid',
    summary: 'Returns the id of the node, filled up with zeros.',
    serve: ({ server }) => redisIdOf(server.services.nodeId),
  },
  ...['readonly', 'readwrite'].map((name) => ({
    ...common,
    name,
    arity: 1,
    summary: 'Does nothing, because every node serves reads and writes.',
    serve: () => ok,
  })),
]
