/** Deliberate bugs in the Redis protocol. */
import { Keyspace } from '../../src/model/redis/keyspace.ts'
import { Connection } from '../../src/server/connection.ts'
import { PauseDetector } from '../../src/server/pause-detector.ts'
import { checksOf } from '../../src/server/redis/command-group.ts'
import type { Bug } from './bug.ts'
import { wrap, wrapFunction } from './inject.ts'

const connection = 'test/server/redis/connection.test.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'runs pipelined Redis commands of one slot in any order',
    test: {
      file: connection,
      name: 'Redis connection: slots run concurrently, one slot in order, and replies stay in order',
    },
    plant: () => {
      let slots = 0
      wrap(Connection, 'add', (original, request) => {
        if (request.orderKey >= 0) request.orderKey = slots++
        original(request)
      })
    },
  },
  {
    name: 'starts the Redis writes of a client that left during a long pause',
    test: {
      file: connection,
      name: 'Redis connection: writes outlast a short pause, but after a long one they are refused or dropped',
    },
    plant: () => wrap(PauseDetector, 'poll', () => {}),
  },
  {
    name: 'commits a transaction although a watched key has changed',
    test: {
      file: 'test/server/redis/commands/transactions.test.ts',
      name: 'MULTI: concurrent transfers lose nothing, and no reader sees half of one',
    },
    plant: () =>
      wrapFunction(checksOf, (original, watched) => original(watched).map((check) => ({ ...check, options: {} }))),
  },
  {
    name: 'keeps what a failed Redis command has written',
    test: {
      file: 'test/model/redis/command-sequence.test.ts',
      name: 'CommandSequence: writes its keys together, and a failed command changes nothing',
    },
    plant: () =>
      wrap(Keyspace, 'run', (original, command, args, bytesMax) => {
        const run: typeof command.run = (keyspace, own) => {
          try {
            return command.run(keyspace, own)
          } catch (thrown) {
            return thrown as never
          }
        }
        return original({ run }, args, bytesMax)
      }),
  },
]
