/**
 * The pending events of a simulation, in a binary heap ordered by time. Events with equal times run
 * in the order in which they were planned.
 */

type Event = { readonly atMs: number; readonly sequence: number; readonly run: () => void }

export class EventQueue {
  readonly #heap: Event[] = []
  #sequence = 0
  /** Simulated time: the time of the current event. */
  nowMs = 0
  /** Number of events that have run. */
  ran = 0

  get size(): number {
    return this.#heap.length
  }

  /** Plans `run` for `delayMs` from now. */
  after(delayMs: number, run: () => void): void {
    const heap = this.#heap
    let position = heap.length
    const event = { atMs: this.nowMs + delayMs, sequence: this.#sequence++, run }
    heap.push(event)
    while (position > 0) {
      const parent = (position - 1) >> 1
      if (!isBefore(event, heap[parent]!)) break
      heap[position] = heap[parent]!
      position = parent
    }
    heap[position] = event
  }

  /** Runs the next event if it is due by `untilMs`. Returns whether it was. */
  step(untilMs: number): boolean {
    const heap = this.#heap
    const first = heap[0]
    if (first === undefined || first.atMs > untilMs) return false
    const last = heap.pop()!
    if (heap.length > 0) this.#sink(last)
    this.nowMs = first.atMs
    this.ran++
    first.run()
    return true
  }

  #sink(event: Event): void {
    const heap = this.#heap
    let position = 0
    for (;;) {
      let child = 2 * position + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && isBefore(heap[child + 1]!, heap[child]!)) child++
      if (!isBefore(heap[child]!, event)) break
      heap[position] = heap[child]!
      position = child
    }
    heap[position] = event
  }
}

function isBefore(a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.sequence < b.sequence)
}
