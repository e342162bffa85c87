/**
 * Limits how many tasks run at a time. Each running task takes one place, and one user never gets
 * all places. A free place goes to the user with the fewest running tasks, and among equals to the
 * user that has waited longest.
 */
import { Limits } from '../../../config.ts'

export class Turns {
  readonly #userPlacesMax: number
  #free: number
  /** The number of places of each user that has any. */
  readonly #running = new Map<string, number>()
  /** The waiting tasks of each user. The caller limits their number. */
  readonly #waiting = new Map<string, (() => void)[]>()

  /** `userPlacesMax` must be at least 1. */
  constructor(places: number, userPlacesMax: number = Math.floor(places * Limits.userShare)) {
    this.#free = places
    this.#userPlacesMax = userPlacesMax
  }

  /** Whether a task of this user would start at once. */
  hasPlaceFor(user: string): boolean {
    return this.#free > 0 && (this.#running.get(user) ?? 0) < this.#userPlacesMax
  }

  /** Runs a task when its user gets a place. The tasks of one user start in order. */
  async take<Result>(user: string, task: () => Promise<Result>): Promise<Result> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const waiting = this.#waiting.get(user)
    if (waiting === undefined) this.#waiting.set(user, [resolve])
    else waiting.push(resolve)
    this.#startNext()
    await promise
    try {
      return await task()
    } finally {
      this.#count(user, -1)
      this.#startNext()
    }
  }

  #startNext(): void {
    if (this.#free === 0) return
    let next: string | undefined
    let fewest = this.#userPlacesMax
    for (const user of this.#waiting.keys()) {
      const places = this.#running.get(user) ?? 0
      if (places < fewest) [next, fewest] = [user, places]
    }
    if (next === undefined) return
    const waiting = this.#waiting.get(next)!
    this.#count(next, 1)
    waiting.shift()!()
    this.#waiting.delete(next)
    if (waiting.length > 0) this.#waiting.set(next, waiting)
  }

  #count(user: string, change: 1 | -1): void {
    const places = (this.#running.get(user) ?? 0) + change
    if (places === 0) this.#running.delete(user)
    else this.#running.set(user, places)
    this.#free -= change
  }
}
