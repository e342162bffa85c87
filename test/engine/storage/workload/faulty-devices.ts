/**
 * A simulated disk and catalog with planned faults. Calls and commits are numbered from 1 over all
 * processes of a run. Tests plan other errors of the disk with `disk.fail`.
 */
import assert from 'node:assert/strict'
import type { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { SimCatalog } from '../../../sim/sim-catalog.ts'
import { type DiskCallKind, SimDisk } from '../../../sim/sim-disk.ts'
import type { ProcessEnd } from './key-model.ts'

export type FaultPlan = {
  readonly completions?: 'immediate' | 'queued'
  readonly capacityBytes?: number
  /** The process ends during this disk call. */
  readonly crashAtCall?: number
  /** Like `crashAtCall`, but counts only the calls that change the disk. */
  readonly crashAtChange?: number
  /** The process ends during this commit. `holds`: the commit is durable, but not acknowledged. */
  readonly crashAtCommit?: { readonly nth: number; readonly holds: boolean }
  readonly failAtCommit?: { readonly nth: number; readonly error: 'EIO' | 'ENOSPC' }
  /** The sync that the test fails. The process must not use that file again. */
  readonly failingSync?: number
  /** Whether cached pages whose sync failed are dropped before the restart. */
  readonly dropsCaches?: boolean
}

type Phase = 'start' | 'serve' | 'flush' | 'compact' | 'check' | 'stop'

export class FaultyDevices {
  readonly disk: SimDisk
  readonly catalog: SimCatalog
  /** The phase, kind and top-level directory of all disk calls, such as `flush: write tables`. */
  readonly callsSeen = new Set<string>()
  readonly #plan: FaultPlan
  readonly #random: SeededRandom
  #phase: Phase = 'serve'
  #failedPath: string | undefined

  constructor(plan: FaultPlan, random: SeededRandom) {
    const { completions = 'immediate', capacityBytes = Infinity, crashAtCommit, failAtCommit } = plan
    this.#plan = plan
    this.#random = random
    const onCall = this.#beforeCall.bind(this)
    this.disk = new SimDisk({ random: random.fork('disk'), completions, capacityBytes, onCall })
    this.catalog = new SimCatalog({ random: random.fork('catalog'), completions })
    const commit = this.catalog.commit.bind(this.catalog)
    let commits = 0
    this.catalog.commit = (edits, done) => {
      commits++
      if (commits === failAtCommit?.nth) this.catalog.fail({ error: failAtCommit.error })
      if (commits !== crashAtCommit?.nth) return commit(edits, done)
      if (crashAtCommit.holds) commit(edits, () => {})
      // Makes the disk refuse all further calls, as for a dead process.
      this.disk.crashAtCall(1)
      this.disk.listNow('tables')
    }
  }

  /** Attributes the disk calls of `work` to a phase. */
  during<Output>(phase: Phase, work: () => Output): Output {
    const before = this.#phase
    this.#phase = phase
    try {
      return work()
    } finally {
      this.#phase = before
    }
  }

  /** Interrupts pending operations and commits. A power cut also loses some unsynced data. */
  endProcess(end: ProcessEnd): void {
    if (end === 'power') this.disk.crash(this.#random)
    else this.disk.kill(this.#random)
    this.catalog.crash(this.#random)
    this.#failedPath = undefined
  }

  #beforeCall(kind: DiskCallKind, path: string): void {
    const { disk } = this
    const { crashAtCall, crashAtChange, failingSync } = this.#plan
    this.callsSeen.add(`${this.#phase}: ${kind} ${path.split('/')[0]}`)
    if (crashAtCall !== undefined && disk.callsTotal + 1 === crashAtCall) disk.crashAtCall(1)
    if (crashAtChange !== undefined && disk.changesTotal + 1 === crashAtChange) disk.crashAtChange(1)
    if (path === this.#failedPath)
      assert.ok(kind !== 'sync' && kind !== 'write', `"${path}" is not used again after its sync failed: ${kind}`)
    if (kind === 'sync' && disk.calls.sync + 1 === failingSync) this.#failedPath = path
  }
}
