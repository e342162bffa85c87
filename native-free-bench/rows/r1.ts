import type { Row } from '../case.ts'
import { inChild } from '../isolate.ts'

const plain = 'Redis, ioredis'
const pipelined = 'Redis, ioredis with auto-pipelining'

/**
 * R1: one Node process uses one server through its client library, over TCP. Both servers sync each
 * write before they answer. The client of Sunwise combines concurrent calls into one request, so
 * ioredis also runs with the option that does the same.
 */
export const row: Row = {
  name: 'R1',
  title: 'one server through its Node client, 16+100 B, every write synced',
  group: 'http',
  cases: ({ scratch, servedKeys: keys, connections: inFlight, roundMs }) =>
    (['get', 'put'] as const).map((operation) => {
      const options = { scratch, keys, operation, inFlight, roundMs: 2 * roundMs, warmMs: 20 * roundMs }
      const redis = (autoPipelining: boolean) => inChild('contenders/redis-client.ts', { ...options, autoPipelining })
      return {
        label: `${operation}, ${inFlight} in flight`,
        unit: 'op/s',
        higherIsBetter: true,
        gates: [plain, pipelined].map((against) => ({ against, atLeast: 1, stretch: 1.5 })),
        contenders: [
          { role: 'ours', name: 'sunwise/client', open: inChild('contenders/sunwise-client.ts', options) },
          { role: 'peer', name: plain, open: redis(false) },
          { role: 'peer', name: pipelined, open: redis(true) },
        ],
      }
    }),
}
