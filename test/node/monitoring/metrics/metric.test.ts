import assert from 'node:assert/strict'
import { test } from 'node:test'
import { renderMetrics, rowsOf } from '../../../../src/node/monitoring/metrics/metric.ts'

test('Metrics: rows become Prometheus text, with a series for each instance and label', () => {
  const shard = rowsOf((sizes: readonly number[]) => sizes, { name: 'shard', of: (_, index) => String(index) })
  const once = rowsOf(() => [true])
  const absent = rowsOf(() => [undefined])
  const metrics = [
    shard('a_total', 'A', (size, { kind }) => (kind === 'x' && size > 5 ? undefined : size), { kind: ['x', 'y'] }),
    absent('b', 'B', () => 1),
    once('c_bytes', 'C', () => 0),
    once('d_duration_seconds', 'D', () => ({ bounds: [0.5, 1], counts: [2, 0, 1], sum: 7.5 })),
  ]
  const expected = `# HELP a_total A
# TYPE a_total counter
a_total{shard="0",kind="x"} 3
a_total{shard="0",kind="y"} 3
a_total{shard="1",kind="y"} 8
# HELP c_bytes C
# TYPE c_bytes gauge
c_bytes 0
# HELP d_duration_seconds D
# TYPE d_duration_seconds histogram
d_duration_seconds_bucket{le="0.5"} 2
d_duration_seconds_bucket{le="1"} 2
d_duration_seconds_bucket{le="+Inf"} 3
d_duration_seconds_sum 7.5
d_duration_seconds_count 3
`
  assert.equal(renderMetrics(metrics, [3, 8]), expected)
})
