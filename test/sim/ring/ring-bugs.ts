/**
 * Deliberate bugs in replication (see ../deliberate-bugs.ts). The simulated ring must catch each.
 */
import type { DeliberateBug } from '../deliberate-bugs.ts'

const failover = (name: string) => ({ file: 'test/sim/ring/write-failover.test.ts', name: `Coordinator: ${name}` })

const ownReads = (name: string) => ({ file: 'test/sim/ring/own-reads.test.ts', name: `Own reads: ${name}` })
const ownReadsOfLosses = ownReads('a node that lost data answers nothing locally until it is repaired')

export const ringBugs: readonly DeliberateBug[] = [
  {
    what: 'answers on its other threads from a partition that lacks what the others have',
    patches: [
      {
        of: 'OwnReads',
        from: '    if (reader.isResyncing?.(partition) === true) return undefined\n',
        to: '',
      },
    ],
    test: ownReadsOfLosses,
  },
  {
    what: 'answers what it read of a partition that was dropped meanwhile',
    patches: [
      {
        of: 'OwnReads',
        from: 'return board.at(partition) === shown ? answer : undefined',
        to: 'return answer',
      },
    ],
    test: {
      file: 'test/replication/coordinator/own-reads.test.ts',
      name: 'A worker does not answer from partitions that are incomplete, moved away or being dropped',
    },
  },
  {
    what: 'begins the operations of a batch on one key beside each other',
    patches: [
      {
        of: 'Batch',
        from: '      if (before === undefined) this.#ready.push(index)',
        to: '      if (before === undefined || index > 0) this.#ready.push(index)',
      },
    ],
    test: {
      file: 'test/replication/coordinator/batch.test.ts',
      name: 'runBatch() applies operations on one key in request order, whatever the order of answers',
    },
  },
  {
    what: 'gives a write that may have been done to the next replica',
    patches: [
      {
        of: 'Quorums',
        from: "if (error === undefined || error.outcome !== 'none') return done(error, written)",
        to: 'if (error === undefined) return done(error, written)',
      },
    ],
    test: failover('a write with an unknown outcome is not retried on the next replica'),
  },
]
