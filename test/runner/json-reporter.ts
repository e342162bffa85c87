/**
 * A reporter of `node --test` that writes all results as one JSON array. It writes nothing if the
 * process ends before its last test.
 */
import type { TestEvent } from 'node:test/reporters'

export type TestResult = {
  readonly file: string
  readonly name: string
  readonly outcome: 'pass' | 'fail' | 'skipped'
  /** Why the test was skipped. */
  readonly reason?: string
  /** The error of a failed test. */
  readonly error?: string
  /** The time of the test itself, without that of its subtests. */
  readonly durationMs: number
}

export const isFailed = ({ outcome }: TestResult): boolean => outcome === 'fail'

export default async function* jsonReporter(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  const results: TestResult[] = []
  // Node reports subtests before their parent. This has their time so far, by depth.
  const subtestsMs: number[] = []
  for await (const { type, data } of events) {
    if (type !== 'test:pass' && type !== 'test:fail') continue
    const { file = '', name, nesting, details } = data
    const durationMs = Math.max(0, details.duration_ms - (subtestsMs[nesting + 1] ?? 0))
    subtestsMs[nesting + 1] = 0
    subtestsMs[nesting] = (subtestsMs[nesting] ?? 0) + details.duration_ms
    // Node also reports suites. They count only if they fail.
    if (type === 'test:pass' && details.type === 'suite') continue
    const result = { file, name, durationMs: Math.round(durationMs) }
    const skip = data.skip ?? data.todo
    if (type === 'test:fail') results.push({ ...result, outcome: 'fail', error: data.details.error.message })
    else if (skip === undefined || skip === false) results.push({ ...result, outcome: 'pass' })
    else results.push({ ...result, outcome: 'skipped', reason: skip === true ? name : skip })
  }
  yield JSON.stringify(results)
}
