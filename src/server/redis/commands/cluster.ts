/**
 * Implements the `CLUSTER` commands, from which Redis clients in cluster mode learn the topology.
 * Any node serves any key, so no reply is ever MOVED.
 *
 * Such a client sends SCAN, KEYS and DBSIZE to every master and combines the replies. Here each of
 * these commands covers the whole cluster, so with several masters the client would see every key
 * several times. The cluster therefore appears as one master with all slots, and the other nodes as
 * its replicas.
 *
 * The master is chosen by the client's IP address. That spreads the clients' hosts over the nodes,
 * and every node reports the same master to a client.
 */

import type { ClusterLeaders, RedisAddress } from '../../../cluster/admin-requests.ts'
import { Limits } from '../../../config.ts'
import { toBytes } from '../../../model/redis/binary-text.ts'
import { mapOf, ok, type Reply } from '../../../model/redis/reply.ts'
import { partitionOfKey, slotOfKey } from '../../../model/slots.ts'
import { settled } from '../../../os/settled.ts'
import type { RedisClient, ServerCommand } from '../client.ts'
import { linesOf } from './info.ts'

const allSlots = [0, Limits.slots - 1]
/** The start of an IPv4 address on an IPv6 socket. */
const mappedPrefix = /^::ffff:/

/** A node as cluster clients see it. */
type ShardNode = RedisAddress & { readonly id: string; readonly isSelf: boolean; readonly isMaster: boolean }

/** Clients expect 40 hexadecimal digits. */
function redisIdOf(nodeId: string): string {
  return nodeId.padEnd(40, '0')
}

/** Returns the leaders of the partitions. Outside of a cluster, that is this node. */
export async function leadersOf(client: RedisClient): Promise<ClusterLeaders> {
  const { cluster, nodeId } = client.server.services
  if (cluster === undefined) {
    const { localAddress = '', localPort: port = 0 } = client.socket
    const nodes = [{ nodeId, host: localAddress.replace(mappedPrefix, ''), port }]
    return { epoch: 0, nodes, leaders: Array(Limits.partitions).fill(nodeId), replicas: 1 }
  }
  return (await settled<unknown>((done) => cluster.query({ about: 'leaders' }, done))) as ClusterLeaders
}

/** Returns the live nodes, with the client's master first. */
async function shardOf(client: RedisClient): Promise<{ readonly epoch: number; readonly nodes: readonly ShardNode[] }> {
  const { epoch, nodes, leaders } = await leadersOf(client)
  const host = toBytes((client.socket.remoteAddress ?? '').replace(mappedPrefix, ''))
  // Hashes the client's address as if it were a key, and takes the leader of that partition.
  const master = leaders[partitionOfKey(host)]
  const described = nodes.map(({ nodeId, host, port }) => {
    const isSelf = nodeId === client.server.services.nodeId
    return { id: redisIdOf(nodeId), host, port, isSelf, isMaster: nodeId === master }
  })
  return { epoch, nodes: described.sort((a, b) => Number(b.isMaster) - Number(a.isMaster) || (a.id < b.id ? -1 : 1)) }
}

async function slots(client: RedisClient): Promise<Reply> {
  const { nodes } = await shardOf(client)
  return [[...allSlots, ...nodes.map(({ host, port, id }) => [host, port, id, mapOf([])])]]
}

async function shards(client: RedisClient): Promise<Reply> {
  const nodes = (await shardOf(client)).nodes.map(({ id, host, port, isMaster }) => {
    const role = isMaster ? 'master' : 'replica'
    const node = { id, port, ip: host, endpoint: host, role, 'replication-offset': 0, health: 'online' }
    return mapOf(Object.entries(node).flat())
  })
  return [mapOf(['slots', allSlots, 'nodes', nodes])]
}

async function nodes(client: RedisClient): Promise<Reply> {
  const { epoch, nodes } = await shardOf(client)
  const lines = nodes.map(({ id, host, port, isSelf, isMaster }) => {
    const role = isMaster ? 'master -' : `slave ${nodes[0]!.id}`
    const owned = isMaster ? ` ${allSlots.join('-')}` : ''
    return `${id} ${host}:${port}@0 ${isSelf ? 'myself,' : ''}${role} 0 0 ${epoch} connected${owned}\n`
  })
  return { type: 'verbatim', text: lines.join('') }
}

async function info(client: RedisClient): Promise<Reply> {
  const { epoch, nodes } = await leadersOf(client)
  const withoutQuorum = client.server.services.health.partitionsWithoutQuorum?.().length ?? 0
  const failed = (withoutQuorum * Limits.slots) / Limits.partitions
  const text = linesOf({
    // With `fail`, clients would refuse to connect, although other slots and buckets still work.
    cluster_state: 'ok',
    cluster_slots_assigned: Limits.slots,
    cluster_slots_ok: Limits.slots - failed,
    cluster_slots_pfail: 0,
    cluster_slots_fail: failed,
    cluster_known_nodes: nodes.length,
    cluster_size: 1,
    cluster_current_epoch: epoch,
    cluster_my_epoch: epoch,
  })
  return { type: 'verbatim', text }
}

const common = { group: 'cluster', role: 'monitor', arity: 2, syntax: '' } as const

export const clusterCommands: readonly ServerCommand[] = [
  {
    ...common,
    name: 'cluster|slots',
    summary: 'Returns one master for all slots, and the other live nodes as its replicas.',
    serve: slots,
  },
  { ...common, name: 'cluster|shards', summary: 'Returns the live nodes and their slots.', serve: shards },
  { ...common, name: 'cluster|nodes', summary: 'Returns the live nodes and their slots, as text.', serve: nodes },
  {
    ...common,
    name: 'cluster|info',
    summary:
      'Counts the live nodes, and the slots without a quorum. Its state is always `ok`, so use `sunwise status`.',
    serve: info,
  },
  {
    ...common,
    name: 'cluster|keyslot',
    arity: 3,
    syntax: 'key',
    summary: 'Returns the slot of a key.',
    serve: (_client, args) => slotOfKey(toBytes(args[2]!), 0, args[2]!.length),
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
