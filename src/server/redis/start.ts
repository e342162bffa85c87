/**
 * Creates the Redis server of one thread: a `Listener` whose connections speak RESP
 * (connection.ts), and the state that they share. ../protocols.ts loads this file.
 */
import { ThreadLimits } from '../../config.ts'
import { FairQueue } from '../fair-queue.ts'
import { Listener } from '../listener.ts'
import type { ProtocolServer, Services } from '../services.ts'
import { SharedBudget } from '../shared-budget.ts'
import type { RedisServer } from './client.ts'
import { commands } from './command-table.ts'
import { RedisServerConnection } from './connection.ts'
import { HeavyWork } from './heavy-work.ts'
import { KeyEstimates } from './key-estimates.ts'
import { ScanCursors } from './scan-cursors.ts'
import { ScriptCache } from './scripts/script-cache.ts'
import { ScriptRunner } from './scripts/script-runner.ts'
import { SubscriberCounts } from './subscriber-counts.ts'
import { Subscriptions } from './subscriptions.ts'

const tickMs = 1000
const tlsProfile = {
  alpn: undefined,
  refusePlain: () => '-ERR This port accepts only TLS. Use rediss://, or redis-cli --tls\r\n',
}
/** A client's id includes the number of its thread, which keeps ids unique for up to this many threads. */
const threadsMax = 128

export function createServer(services: Services): ProtocolServer {
  let connections = 0
  const listener: Listener = new Listener(
    services,
    (socket, permit) => new RedisServerConnection(server, ++connections * threadsMax + services.thread, socket, permit),
    tickMs,
    tlsProfile,
  )
  const subscriberCounts = new SubscriberCounts(services)
  const server: RedisServer = {
    services,
    listener,
    clients: new Set(),
    scriptCache: new ScriptCache(services.broadcasts),
    scriptRunner: new ScriptRunner(services, subscriberCounts),
    subscriptions: new Subscriptions(services.broadcasts, (kind, name, count) =>
      subscriberCounts.set(kind, name, count),
    ),
    subscriberCounts,
    scanCursors: new ScanCursors(services.broadcasts),
    keyEstimates: new KeyEstimates(services),
    heavyWork: new HeavyWork(),
    largeReads: new FairQueue({ userCapacity: 1 }),
    publishing: new SharedBudget(ThreadLimits.broadcastQueueBytesMax),
    commands,
  }
  return listener
}
