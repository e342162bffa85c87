/** Runs the many requests of one command in parts, so that it neither floods the store nor blocks other clients. */
import { withOutcome } from '../../base/errors.ts'
import type { Refusal } from '../../model/redis/reply.ts'
import { settled } from '../../os/settled.ts'
import { checkStillAllowed } from './calls.ts'
import type { RedisClient } from './client.ts'
import { refusalOf, StoreRefusal } from './errors.ts'

/** Maximum number of slots or keys that one command reads or writes concurrently. */
export const partsMax = 64

/** Calls `done` once, with the reason if the item has failed. A promise for each would cost as much as its request. */
type RunItem<Item> = (item: Item, done: (failure?: unknown) => void) => void

/**
 * Like `inParts`, for writes. If one of several items fails, and another may have been written, the
 * error reports an unknown outcome.
 */
export async function writeInParts<Item>(
  client: RedisClient,
  items: readonly Item[],
  run: RunItem<Item>,
): Promise<void> {
  let possiblyWritten = 0
  try {
    await inParts(client, 'write', items, (item, done) => {
      possiblyWritten++
      run(item, (failure) => {
        if (failure !== undefined && refusalOf(failure).text.startsWith('TRYAGAIN')) possiblyWritten--
        done(failure)
      })
    })
  } catch (thrown) {
    throw items.length === 1 || possiblyWritten === 0 ? thrown : partlyWritten(thrown)
  }
}

export function partlyWritten(thrown: unknown): Refusal {
  const refusal = refusalOf(thrown)
  if (refusal.text.startsWith('UNKNOWN')) return refusal
  if (refusal instanceof StoreRefusal) return refusalOf(withOutcome(refusal.error, 'unknown'))
  return refusal.withText(`UNKNOWN Some keys may be written, but not all: ${refusal.text}`)
}

/**
 * Runs `partsMax` items at a time, and lets other clients run between these parts. After a failure,
 * waits for the items that have started, and then rejects.
 */
export async function inParts<Item>(
  client: RedisClient,
  role: 'read' | 'write',
  items: readonly Item[],
  run: RunItem<Item>,
): Promise<void> {
  for (let at = 0; at < items.length; at += partsMax) {
    await inTurn(client, () => {
      checkStillAllowed(client, role)
      return settled((done) => runTogether(items.slice(at, at + partsMax), run, done))
    })
  }
}

/** Starts all items, and calls `done` with the first failure once all have ended. */
function runTogether<Item>(items: readonly Item[], run: RunItem<Item>, done: (failure: unknown) => void): void {
  let left = items.length
  let firstFailure: unknown
  const ended = (failure?: unknown): void => {
    firstFailure ??= failure
    if (--left === 0) done(firstFailure)
  }
  for (const item of items) {
    try {
      run(item, ended)
    } catch (thrown) {
      ended(thrown)
    }
  }
}

/** Runs one part of a command: at once if the thread's turn has time left, and else in a later turn. */
export async function inTurn<Result>(client: RedisClient, work: () => Result | Promise<Result>): Promise<Result> {
  const { scheduler } = client.server.services
  if (scheduler.mayWork(client)) return work()
  return new Promise((resolve) => scheduler.defer(client, () => resolve((async () => work())())))
}
