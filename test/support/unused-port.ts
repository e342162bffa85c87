/**
 * Chooses ports for processes that must know their address before they listen.
 *
 * A port that the system chose stays reserved for only a minute, and a test may keep a node down for
 * longer. These ports lie below the range from which the system chooses.
 */
import { randomInt } from 'node:crypto'
import { freePort } from '../../src/cli/node/dev-ports.ts'

const lowest = 12_000
const count = 20_000
let next = randomInt(count)

/** Returns a free port on loopback that this process has not been given before. */
export async function unusedPort(): Promise<number> {
  for (let tries = 0; tries < 1000; tries++) {
    const port = await freePort(lowest + (next++ % count))
    if (port !== undefined) return port
  }
  throw new Error('Found no free port on loopback')
}
