/**
 * Records the calls of one round to a strong bucket, and judges them. Linearizability implies the
 * rules for accounts and locks. They are checked too, so that no result rests on one checker.
 */
import { checkLinearizable, describeCall } from '../linearizability/checker.ts'
import type { Call } from '../linearizability/model.ts'
import { HistoryViolation } from '../sim/cluster/history.ts'

/** A client had a lock. `untilMs`: it began to release it, or the lease may have ended. */
export type Hold = {
  readonly key: string
  readonly token: string
  /** The call that took the lock. */
  readonly call: Call
  readonly untilMs: number
}

export class StrongHistory {
  readonly calls: Call[] = []
  /** The transactions that read all accounts of a bank. These start at 0 and may be overdrawn. */
  readonly audits: Call[] = []
  readonly holds: Hold[] = []

  /** @throws HistoryViolation, also if the checker cannot decide */
  check(): void {
    for (const audit of this.audits) {
      const balances = audit.outcome.kind === 'ok' ? audit.outcome.results : []
      const sum = balances.reduce((total, { value }) => total + Number(value), 0)
      if (sum !== 0) throw new HistoryViolation(`sum: the accounts have ${sum} instead of 0: ${describeCall(audit)}`)
    }
    for (const holds of Map.groupBy(this.holds, ({ key }) => key).values()) checkLock(holds)
    const verdict = checkLinearizable(this.calls)
    if (verdict.kind === 'linearizable') return
    const what = verdict.kind === 'violation' ? 'not linearizable' : 'undecided'
    throw new HistoryViolation(`${what}: ${verdict.keys.join(', ')}\n${verdict.report}`)
  }
}

/** In the order of their tokens, each holder must get the lock after all earlier ones had it. */
function checkLock(holds: readonly Hold[]): void {
  const sorted = holds.toSorted((a, b) => (a.token < b.token ? -1 : 1))
  for (const [index, later] of sorted.entries()) {
    for (const { token, call, untilMs } of sorted.slice(0, index)) {
      const calls = (): string => `\n  ${describeCall(call)}\n  ${describeCall(later.call)}`
      if (token === later.token || later.call.endedAt < call.startedAt)
        throw new HistoryViolation(`fencing: the token of ${later.key} did not grow:${calls()}`)
      if (later.call.endedAt < untilMs) throw new HistoryViolation(`lock: ${later.key} had two holders:${calls()}`)
    }
  }
}
