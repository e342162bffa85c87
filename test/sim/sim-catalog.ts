/**
 * Implements `Catalog` in memory, with the crashes and errors of the real one.
 *
 * Commits apply in the order of their calls. A pending commit becomes visible to readers at once or
 * when it is done, at random. A crash keeps a random prefix of the pending commits, each whole.
 *
 * After DISK_FAILED, the edits may or may not be stored, and every later commit fails, like with
 * LMDB. DISK_FULL changes nothing, and later commits can succeed.
 */
import assert from 'node:assert/strict'
import { SunwiseError } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Catalog, CatalogEdit, Done } from '../../src/env.ts'

export type SimCatalogOptions = {
  /** Source of all random choices. */
  readonly random?: SeededRandom
  /** `immediate`: commits finish before `commit` returns. `queued`: each commit waits for a `step`. */
  readonly completions?: 'immediate' | 'queued'
  /** Called when a commit has been queued. */
  readonly onQueued?: () => void
}

type Rows = Map<string, Uint8Array>
type Pending = { readonly edits: readonly CatalogEdit[]; readonly done: Done; readonly isVisible: boolean }
type Fault = { left: number; times: number; readonly error: 'EIO' | 'ENOSPC' }

/** A copy of the durable content of a catalog. */
export type SimCatalogImage = ReadonlyMap<string, Uint8Array>

const pendingMax = 1024

export class SimCatalog implements Catalog {
  readonly #random: SeededRandom
  readonly #completions: 'immediate' | 'queued'
  readonly #onQueued: () => void
  #durable: Rows = new Map()
  /** The rows that readers see, if they differ from the durable ones. */
  #visible: Rows | undefined
  #queue: Pending[] = []
  #faults: Fault[] = []
  #failure: SunwiseError | undefined
  /** Number of commits so far. */
  commits = 0

  constructor(options: SimCatalogOptions = {}) {
    this.#random = options.random ?? new SeededRandom('catalog')
    this.#completions = options.completions ?? 'immediate'
    this.#onQueued = options.onQueued ?? (() => {})
  }

  get(key: string): Uint8Array | undefined {
    checkKey(key)
    return (this.#visible ?? this.#durable).get(key)?.slice()
  }

  scan(prefix: string): [string, Uint8Array][] {
    const rows = [...(this.#visible ?? this.#durable)].filter(([key]) => key.startsWith(prefix))
    // The keys are ASCII, so the order of code units is the order of bytes.
    return rows.sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, value]) => [key, value.slice()])
  }

  commit(edits: readonly CatalogEdit[], done: Done): void {
    for (const { key } of edits) checkKey(key)
    if (this.#failure !== undefined) return done(this.#failure)
    if (this.#queue.length >= pendingMax) return done(new SunwiseError('OVERLOADED', `${pendingMax} commits wait`))
    this.commits++
    const copies = edits.map((edit) => (edit.op === 'put' ? { ...edit, value: edit.value.slice() } : edit))
    const error = this.#takeFault()
    if (error !== undefined) {
      if (error.code === 'DISK_FAILED') this.#failure = error
      const holds = error.code === 'DISK_FAILED' && this.#random.chance(1, 2)
      this.#enqueue({ edits: holds ? copies : [], done: () => done(error), isVisible: false })
    } else this.#enqueue({ edits: copies, done, isVisible: this.#random.chance(1, 2) })
    if (this.#completions === 'immediate') this.step()
    else this.#onQueued()
  }

  /** Finishes the oldest pending commit. Returns false if there is none. */
  step(): boolean {
    const next = this.#queue.shift()
    if (next === undefined) return false
    apply(this.#durable, next.edits)
    this.#refresh()
    next.done(undefined)
    return true
  }

  /** Finishes all pending commits, including those that callbacks start. */
  drain(): void {
    while (this.step());
  }

  /** Number of pending commits. */
  get pending(): number {
    return this.#queue.length
  }

  /** Makes the `nth` commit from now fail (1: the next), and `times - 1` commits after it. */
  fail(fault: { readonly nth?: number; readonly times?: number; readonly error: 'EIO' | 'ENOSPC' }): void {
    this.#faults.push({ left: (fault.nth ?? 1) - 1, times: fault.times ?? 1, error: fault.error })
  }

  /**
   * Simulates a killed process or a power cut. A prefix of the pending commits is kept, and their
   * callbacks are never called.
   */
  crash(random: SeededRandom): void {
    const kept = random.below(this.#queue.length + 1)
    for (const { edits } of this.#queue.slice(0, kept)) apply(this.#durable, edits)
    this.#queue = []
    this.#visible = undefined
    this.#failure = undefined
    this.#faults = []
  }

  /** Copies the durable state. */
  snapshot(): SimCatalogImage {
    return new Map([...this.#durable].map(([key, value]) => [key, value.slice()]))
  }

  /** Restores an earlier state, like from a backup. Pending commits are lost. */
  restore(image: SimCatalogImage): void {
    this.#durable = new Map([...image].map(([key, value]) => [key, value.slice()]))
    this.#queue = []
    this.#visible = undefined
    this.#failure = undefined
  }

  #enqueue(pending: Pending): void {
    this.#queue.push(pending)
    this.#refresh()
  }

  /** A pending commit is visible only if all earlier ones are. */
  #refresh(): void {
    const visible = this.#queue.findLastIndex(({ isVisible }) => isVisible)
    if (visible === -1) {
      this.#visible = undefined
      return
    }
    this.#visible = new Map(this.#durable)
    for (const { edits } of this.#queue.slice(0, visible + 1)) apply(this.#visible, edits)
  }

  #takeFault(): SunwiseError | undefined {
    let taken: Fault | undefined
    for (const fault of this.#faults) {
      if (fault.left > 0) fault.left--
      else taken ??= fault
    }
    if (taken === undefined) return undefined
    if (--taken.times === 0) this.#faults.splice(this.#faults.indexOf(taken), 1)
    return taken.error === 'ENOSPC'
      ? new SunwiseError('DISK_FULL', 'Cannot commit to the catalog: no space is left (ENOSPC)')
      : new SunwiseError('DISK_FAILED', 'Cannot commit to the catalog: i/o error (EIO)')
  }
}

function checkKey(key: string): void {
  assert.match(key, /^[!-~ ]{1,500}$/)
  assert.ok(!key.startsWith('#'))
}

function apply(rows: Rows, edits: readonly CatalogEdit[]): void {
  for (const edit of edits) {
    if (edit.op === 'put') rows.set(edit.key, edit.value)
    else rows.delete(edit.key)
  }
}
