import { type Case, countText, type Row, type Size } from '../case.ts'
import { inChild } from '../isolate.ts'
import { valueBytes as usualValueBytes } from '../key-set.ts'

const KiB = 1024
const MiB = KiB * KiB

type Load = {
  readonly keys: number
  readonly valueBytes: number
  /** Number of records that the floor syncs together. */
  readonly group: number
  readonly operationsPerSecond?: number
}

/** The client sends fewer operations with large values. Its usual rate would overload two cores. */
const large: Load = {
  keys: (256 * MiB) / (64 * KiB),
  valueBytes: 64 * KiB,
  group: MiB / (64 * KiB),
  operationsPerSecond: 50,
}

function caseOf({ scratch, connections, mode, roundMs }: Size, load: Load): Case {
  const { keys, valueBytes, group, operationsPerSecond } = load
  const floor = `append, ${group} a sync`
  const size = valueBytes === usualValueBytes ? '' : ` of ${valueBytes / KiB} KiB`
  const rate = operationsPerSecond === undefined ? '' : ` at ${operationsPerSecond} op/s`
  return {
    label: `${countText(keys)} keys${size}, ${connections} in flight${rate}, no bound on --repair-rate`,
    unit: 'keys/s',
    higherIsBetter: true,
    isFreshEachRound: true,
    gates: [
      { against: floor, atLeast: 0.5, stretch: 0.8 },
      { count: 'p99 to undisturbed', atMost: 3, stretch: 1.5 },
    ],
    contenders: [
      {
        role: 'ours',
        name: 'sunwise join',
        open: inChild('contenders/sunwise-cluster-join.ts', {
          scratch,
          keys,
          valueBytes,
          operationsPerSecond,
          inFlight: connections,
          phaseMs: mode === 'smoke' ? 300 : 1000,
        }),
      },
      {
        role: 'floor',
        name: floor,
        open: inChild('contenders/floor-append.ts', { scratch, roundMs, group, valueBytes, sync: true }),
      },
    ],
  }
}

/**
 * Q6: a fourth node joins three that hold data and serve a client. Small values show the cost per
 * key, large values the cost per byte. The floor appends the same records to a file.
 */
export const row: Row = {
  name: 'Q6',
  title: 'a fourth node joins 3 under load and takes its share',
  group: 'cluster',
  cases: (size) => {
    const small = caseOf(size, { keys: size.writtenKeys, valueBytes: usualValueBytes, group: 256 })
    return size.mode === 'smoke' ? [small] : [small, caseOf(size, large)]
  },
}
