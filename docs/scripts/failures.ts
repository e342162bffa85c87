/** Reads the failures on the monitoring page from their tests, so that the page says only what promtool checks. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'

type Check = { readonly expr: string; readonly eval_time: string; readonly exp_samples: { labels: string }[] }
type FailureTest = { readonly name: string; readonly promql_expr_test: readonly Check[] }

export type Failure = {
  readonly name: string
  readonly alert: string
  readonly severity: string
  readonly afterMinutes: number
}

/** The minute of each test in which its failure begins. */
const beginning = 10

/** Throws unless each test shows that its alert fires in one minute, and not in the minute before. */
export function readFailures(root: string): Failure[] {
  const tests: FailureTest[] = parse(readFileSync(join(root, 'deploy/prometheus/failures.test.yaml'), 'utf8')).tests
  return tests.map(({ name, promql_expr_test: [before, after] }) => {
    const [, alert, severity] = /alertname="(\w+)", alertstate="firing", severity="(\w+)"/.exec(after?.expr ?? '') ?? []
    assert.ok(after?.exp_samples.length === 1 && alert && severity, `"${name}" must expect one alert`)
    const minute = Number(/^(\d+)m$/.exec(after.eval_time)?.[1])
    const silence = { expr: after.expr, eval_time: `${minute - 1}m`, exp_samples: [] }
    assert.deepEqual(before, silence, `"${name}" must expect no alert a minute earlier`)
    return { name, alert, severity, afterMinutes: minute - beginning }
  })
}
