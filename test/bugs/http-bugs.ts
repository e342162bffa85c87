/** Deliberate bugs in the fast path of the HTTP server. */
import { Connection } from '../../src/server/connection.ts'
import { RequestParser } from '../../src/server/http/parsing/request-parser.ts'
import type { Bug } from './bug.ts'
import { wrap, wrapGetter } from './inject.ts'

const fuzzTest = (name: string) => ({ file: 'test/server/http/fuzz.test.ts', name })
const parserFuzz = fuzzTest("Every request that the fast path's parser accepts means the same to Node's parser")
const pipeliningTest = (name: string) => ({ file: 'test/server/http/pipelining.test.ts', name })
const keyOrder = pipeliningTest(
  'Pipelined requests of one key keep their order, in every spelling and across both paths',
)

/** Makes the parser see other bytes. The replacement has the same length. */
const misread = (pattern: RegExp, replacement: string) => (): void =>
  wrap(RequestParser, 'parse', (original, bytes, start) =>
    original(Buffer.from(bytes.toString('latin1').replaceAll(pattern, replacement), 'latin1'), start),
  )

let orderKeys = 0
const ignoreCoding = misread(/Transfer-Encoding/g, 'Transfer-Ignoring')

export const bugs: readonly Bug[] = [
  { name: 'parses a chunked request by its Content-Length', plant: ignoreCoding, test: parserFuzz },
  {
    name: 'runs pipelined requests of one key in any order',
    plant: () =>
      wrap(Connection, 'add', (original, request) => {
        request.orderKey = orderKeys++
        original(request)
      }),
    test: keyOrder,
  },
  {
    name: 'starts pipelined requests without a bound',
    plant: () => wrapGetter(Connection, 'hasCapacity', () => true),
    test: pipeliningTest('A client that pipelines and never reads holds bounded memory: writes that do not complete'),
  },
]
