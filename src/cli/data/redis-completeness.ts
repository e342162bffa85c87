/**
 * Finds the states in which a scan of Redis succeeds, but misses keys. A replica without a link has
 * old keys, or only some. A Cluster that moves a slot has its keys on two nodes, and may not even
 * list the second as a primary.
 */
import { SunwiseError } from '../../base/errors.ts'
import { formatAddress } from '../../node/transport/peer-address.ts'
import { RedisConnection, type RedisSourceServer } from './redis-connection.ts'

const slotCount = 16_384

const refusal = (server: RedisSourceServer, why: string): SunwiseError =>
  new SunwiseError('SOURCE_FAILED', `Cannot copy all keys from Redis at ${formatAddress(server)}: ${why}`)

export class RedisCompleteness {
  readonly #servers: readonly RedisSourceServer[]
  /** The first and the last slot, and the primary, of each range. Undefined without a Cluster. */
  readonly #slots: Slots | undefined
  readonly #allowsLoss: boolean
  /** The losses that the user has accepted. */
  readonly warnings = new Set<string>()

  constructor(servers: readonly RedisSourceServer[], slots: Slots | undefined, allowsLoss: boolean) {
    this.#servers = servers
    this.#slots = slots
    this.#allowsLoss = allowsLoss
  }

  /** Call it before and after the copy. @throws SunwiseError `SOURCE_FAILED` */
  async check(): Promise<void> {
    for (const server of this.#servers) {
      using redis = await RedisConnection.open(server, 0)
      if (/^master_link_status:down/m.test(await redis.call('INFO', 'replication'))) {
        const fact = 'it is a replica whose link to its primary is down, so keys may be old or missing'
        this.#lose(server, fact, 'Import from the primary')
      }
      if (this.#slots !== undefined) await this.#checkSlots(server, redis, this.#slots)
    }
  }

  async #checkSlots(server: RedisSourceServer, redis: RedisConnection, slots: Slots): Promise<void> {
    // A node lists only its own open slots, as [93->-ID] or [93-<-ID].
    const open = /\[(\d{1,5})-[<>]-/.exec(await redis.call('CLUSTER NODES'))?.[1]
    if (open !== undefined) {
      const advice = 'Wait until the resharding ends, or run "redis-cli --cluster fix"'
      throw refusal(server, `slot ${open} is open, so its keys may be on two nodes. ${advice}`)
    }
    const current = await redis.call('CLUSTER SLOTS')
    if (ownersOf(current) !== ownersOf(slots))
      throw refusal(server, 'slots have moved, or the nodes disagree on them. Repeat the import when they are stable')
    const unowned = slots.reduce((rest, [first, last]) => rest - (last - first + 1), slotCount)
    if (unowned > 0) this.#lose(server, `${unowned} slots have no primary`, 'Run "redis-cli --cluster fix"')
  }

  #lose(server: RedisSourceServer, fact: string, advice: string): void {
    if (!this.#allowsLoss) throw refusal(server, `${fact}. ${advice}, or add --allow-loss`)
    this.warnings.add(`Redis at ${formatAddress(server)}: ${fact}`)
  }
}

export type Slots = readonly (readonly [number, number, readonly [host: string | null, port: number]])[]

/** Leaves out the hosts, because a node may know itself by another name than its peers do. */
const ownersOf = (slots: Slots): string =>
  slots
    .map(([first, last, [, port]]) => `${first}-${last}:${port}`)
    .sort()
    .join()
