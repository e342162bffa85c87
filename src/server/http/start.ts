/**
 * The entry point of HTTP for ../protocols.ts. It creates the server of one thread and starts its
 * warm-up (warm-up.ts), during which `/readyz` reports that the node is not ready.
 */
import { setTimeout as delay } from 'node:timers/promises'
import type { ProtocolServer, Services } from '../services.ts'
import { HttpServer, type HttpServerOptions } from './server.ts'
import { warmUp } from './warm-up.ts'

const warmUpPollMs = 50

export function createServer(services: Services): ProtocolServer {
  const { health, nodeId, thread, warmUpMs, logger } = services
  let hasWarmUpTime = warmUpMs > 0
  const isWarmingUp = (): boolean => hasWarmUpTime && server.awaitsFirstClient
  const readyProblems = (): readonly string[] => {
    const problems = health.readyProblems()
    return problems.length === 0 && isWarmingUp() ? ['the node is warming up'] : problems
  }
  const options: HttpServerOptions = {
    ...services,
    health: { ...health, readyProblems },
    // Up to three random digits in base 36 (46656 = 36³) distinguish the starts of a node, because
    // request numbers begin at 1 again after each.
    requestIdPrefix: `${nodeId.slice(0, 4)}${thread.toString(36)}${Math.floor(Math.random() * 46656).toString(36)}-`,
  }
  const server = new HttpServer(options)

  /**
   * Starts the warm-up when the node can serve. The warm-up stops after `warmUpMs`, or when the
   * first client requests a key, so that it takes no CPU time from clients.
   */
  async function warmUpWhenReady(): Promise<void> {
    while (isWarmingUp() && health.readyProblems().length > 0) await delay(warmUpPollMs, undefined, { ref: false })
    setTimeout(() => {
      hasWarmUpTime = false
    }, warmUpMs).unref()
    if (isWarmingUp()) await warmUp(options, () => !isWarmingUp())
  }

  return {
    listen: async (where) => {
      const address = await server.listen(where)
      if (hasWarmUpTime)
        warmUpWhenReady().catch((error: unknown) =>
          logger?.emit('node.error', { what: 'The warm-up was skipped', error: String(error) }),
        )
      return address
    },
    setCertificate: (certificate) => server.setCertificate(certificate),
    drain: (graceMs) => server.drain(graceMs),
  }
}
