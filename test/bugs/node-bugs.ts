/** Deliberate bugs in threads, the data directory, the peer transport and the client. */

import { crc32 } from 'node:zlib'
import { putU32 } from '../../src/base/bytes.ts'
import { stateOf } from '../../src/client/api/read-modify-write/update-write.ts'
import { HttpConnection } from '../../src/client/http-connection.ts'
import { WriteNumbers } from '../../src/model/write-numbers.ts'
import { loadActor } from '../../src/node/data-directory/data-directory.ts'
import { isCopiedRow } from '../../src/node/data-directory/node-record.ts'
import { FrameDecoder, frameHeaderBytes } from '../../src/node/transport/frame.ts'
import { whyNotForNode } from '../../src/node/transport/peer-certificates.ts'
import type { Bug } from './bug.ts'
import { certificateTest, clientTest, gossipRegression } from './catchers.ts'
import { overriding, wrap, wrapFunction } from './inject.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'keeps its actor after unsynced writes may have been lost',
    plant: () =>
      wrapFunction(loadActor, (original, record, ...rest) =>
        original(overriding(record, { isUnsynced: false }), ...rest),
      ),
    test: {
      file: 'test/process/single-node/incarnation.test.ts',
      name: 'Node: after a run with os, then kill, its actor is new',
    },
  },
  {
    name: 'does not pad the end of a ring buffer',
    patch: {
      file: 'src/threads/ring/ring-producer.ts',
      find: 'index: number, kind: number, bytes: number): void {',
      replace: '$& if (kind === FrameKind.padding) return;',
    },
    test: {
      file: 'test/threads/ring/ring-buffer.test.ts',
      name: 'A ring buffer behaves as a queue for any run of reservations, publications, drains, throws and sleeps',
    },
  },
  {
    name: 'sends old responses to a restarted thread',
    patch: {
      file: 'src/threads/thread-links.ts',
      find: 'const target = this.#peers[thread]?.caller',
      replace: 'return this.beginTo(thread, bytes); $&',
    },
    test: {
      file: 'test/threads/thread-links.test.ts',
      name: 'ThreadLinks drops responses to a peer that has restarted',
    },
  },
  {
    name: 'ignores the checksum of a catalog row',
    patch: { file: 'src/os/catalog.ts', find: 'if (row.length < checksumBytes', replace: 'return value; $&' },
    test: {
      file: 'test/os/catalog.test.ts',
      name: 'HostCatalog: a corrupt row is CATALOG_CORRUPT, never a wrong value',
    },
  },
  {
    name: 'keeps the actor of the original in a checkpoint',
    plant() {
      wrapFunction(isCopiedRow, (original, key) => key === 'actor' || original(key))
      wrapFunction(loadActor, async (original, record, ...rest) => record.actor ?? original(record, ...rest))
    },
    test: {
      file: 'test/node/data-directory/checkpoint.test.ts',
      name: 'Store.checkpoint() contains every write acknowledged before it, despite concurrent writes',
    },
  },
  {
    name: 'accepts the certificate of another node',
    plant: () => wrapFunction(whyNotForNode, () => undefined),
    test: certificateTest(': a node with the certificate of another node is refused in both directions'),
  },
  {
    name: 'lets a key forget the response to a write that is still open',
    plant: () =>
      wrap(WriteNumbers, 'open', (original, ...args) => {
        const number = original(...args)
        return Object.assign(number, { openFrom: number.sequence })
      }),
    test: {
      file: 'test/client/failover.test.ts',
      name: 'Client numbers its writes, and tells each key from which number on it still waits',
    },
  },
  {
    name: 'reports a write on a broken connection as not applied',
    plant: () =>
      wrap(HttpConnection, 'add', (original, attempt) =>
        original(Object.defineProperty(attempt, 'outcome', { value: 'none' })),
      ),
    test: clientTest('Client.update() does not retry a write whose outcome is unknown'),
  },
  {
    name: 'updates a key without a precondition',
    plant: () => wrapFunction(stateOf, (original, found) => ({ ...original(found), guard: {} })),
    test: clientTest('Client.update() retries after conflicting writes until its deadline'),
  },
  {
    name: 'commits a transaction without checking the keys that it found absent',
    patch: {
      file: 'src/client/api/read-modify-write/transaction-key.ts',
      find: 'this.#guard = this.#state.guard',
      replace: 'if (found.values[0] !== undefined) $&',
    },
    test: {
      file: 'test/process/clients/transactions.test.ts',
      name: 'Transfers keep their sum, and count once, while nodes are killed and paused',
    },
  },
  {
    name: 'reads a key in a transaction without checking its earlier reads',
    patch: {
      file: 'src/client/api/read-modify-write/transaction-attempt.ts',
      find: '[...gets, ...checks]',
      replace: 'gets',
    },
    test: {
      file: 'test/client/api/store.test.ts',
      name: 'open(): a transaction function never sees a mixed state, even if it only reads, throws, or catches errors',
    },
  },
  {
    name: 'ignores the checksum of a frame',
    plant: () =>
      wrap(FrameDecoder, 'push', (original, chunk, take) => {
        const sealed = Uint8Array.from(chunk)
        if (sealed.length >= frameHeaderBytes) putU32(sealed, 4, crc32(sealed.subarray(8)))
        return original(sealed, take)
      }),
    test: gossipRegression('gossip with a flipped bit. Every single-bit error is detected'),
  },
]
