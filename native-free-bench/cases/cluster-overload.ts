/** Whether overload lowers the rate of successes: that rate under overload, divided by the peak. */

import { numberText } from '../format/text.ts'
import { type Case, scaled } from '../harness/case.ts'
import { warmUpLimitsOf } from '../harness/warm-up.ts'
import { inChild } from '../systems/child-process.ts'
import { peakInFlight, timeoutMs } from '../systems/sunwise-overload.ts'

export const clusterOverload: Case = {
  name: 'cluster-overload',
  title: 'Three nodes: successful writes when three times their peak is offered',
  setup:
    '100K keys, one `sunwise/client`. The peak of a round is its best rate with ' +
    `${peakInFlight.join(' or ')} puts in flight. Puts with a time limit of ${numberText(timeoutMs / 1000)} s ` +
    'then start at half, once and three times that rate. Each rate lasts 7 s, of which the last 5 s count.',
  unit: 'x the peak',
  estimatedSeconds: 250,
  limit: 0.8,
  sunwise: (settings) =>
    inChild('sunwise-overload', 'overload', {
      directory: settings.directory,
      keys: scaled(100_000, settings),
      peakMs: 6 * settings.roundMs,
      settleMs: 4 * settings.roundMs,
      measureMs: settings.durationMs ?? 10 * settings.roundMs,
      warmUp: warmUpLimitsOf(settings),
    }),
  baselines: [],
}
