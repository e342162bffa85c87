/** Attacks with many connections, for hostile-clients.test.ts. */
import assert from 'node:assert/strict'
import { basic } from '../../server/auth/fake-users.ts'
import { commandText } from '../../support/redis.ts'
import type { Attack, Attacker } from './attack-rig.ts'

const megabyte = 'x'.repeat(1_000_000)
const wrongToken = 'sunwise_0000000000000000_wrong'

/** Returns the head of an HTTP request. */
function head(start: string, authorization: string, bodyBytes?: number): string {
  const length = bodyBytes === undefined ? '' : `Content-Length: ${bodyBytes}\r\nContent-Type: application/json\r\n`
  return `${start} HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${authorization}\r\n${length}\r\n`
}

/** Stores values that the other commands of an attack use. */
async function prepare(attacker: Attacker, commands: readonly (readonly (string | number)[])[]): Promise<void> {
  const client = await attacker.redis()
  for (const command of commands) assert.doesNotMatch(JSON.stringify(await client.call(...command)), /error/)
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

export const connectionAttacks: readonly Attack[] = [
  {
    name: 'empty lines and unknown commands without a login',
    run: (attacker) =>
      Promise.all([
        attacker.flood('redis', 600, '\n'.repeat(200_000)),
        attacker.flood('redis', 2500, commandText(['a']).repeat(1400)),
        attacker.flood('http', 16, '\n'.repeat(4_000_000)),
      ]),
  },
  {
    name: 'wrong tokens with much input behind them',
    runsInCi: true,
    run: async (attacker) => {
      const rest = 'x'.repeat(192 * 1024)
      await attacker.flood('redis', 4000, commandText(['AUTH', wrongToken]) + commandText(['SET', 'k', rest]))
      await attacker.flood('http', 4000, head('PUT /v1/kv/default/k', `Bearer ${wrongToken}`, rest.length) + rest)
    },
  },
  {
    name: 'wrong passwords with much input behind them, and silent connections',
    run: (attacker) => {
      const rest = 'x'.repeat(100_000)
      return Promise.all([
        attacker.flood('redis', 1500, (at) => commandText(['AUTH', 'root', `guess ${at}`]) + rest),
        attacker.flood('http', 1500, (at) => head('PUT /v1/kv/default/k', basic('root', `${at}`), rest.length) + rest),
        attacker.flood('http', 5000, ''),
      ])
    },
  },
  {
    name: 'idle transactions, unfinished requests and subscriptions of one user',
    run: (attacker) => {
      const { auth, token } = attacker
      const queued = (bytes: number): string => commandText(['SET', 'k', megabyte.slice(0, bytes)]).repeat(4)
      const patterns = (at: number): string[] => numbers(200).map((each) => `${at} ${each}*`.padStart(500))
      return Promise.all([
        attacker.flood('redis', 60, (at) => `${auth}MULTI\r\n${queued(at < 30 ? 1_000_000 : 50_000)}`),
        attacker.flood('http', 100, head('PUT /v1/kv/default/k', `Bearer ${token}`, 1e6) + megabyte.slice(1)),
        attacker.flood('redis', 200, (at) => auth + commandText(['PSUBSCRIBE', ...patterns(at)])),
        attacker.flood('redis', 3000, auth + commandText(['SET', 'k', megabyte]).slice(0, 100_000)),
      ])
    },
  },
  {
    name: 'readers that never read',
    runsInCi: true,
    run: async (attacker) => {
      await prepare(attacker, [['SET', 'large', megabyte]])
      await Promise.all([
        attacker.flood('redis', 200, attacker.auth + 'GET large\r\n'.repeat(10)),
        attacker.flood('redis', 20, attacker.auth + 'GETEX large\r\n'.repeat(10)),
        attacker.flood('http', 200, head('GET /v1/kv/db0/large', `Bearer ${attacker.token}`).repeat(10)),
      ])
    },
  },
  {
    name: 'large messages for many subscribers that never read',
    run: async (attacker) => {
      const patterns = numbers(5000).map((at) => `[a${at}]*`)
      await attacker.flood('redis', 1000, `${attacker.auth}SUBSCRIBE a\r\n`)
      await attacker.flood('redis', 4, attacker.auth + commandText(['PSUBSCRIBE', ...patterns]))
      await attacker.flood('redis', 3, attacker.auth + commandText(['PUBLISH', 'a', megabyte]))
    },
  },
  {
    name: 'costly reads, writes and batches on many connections',
    run: async (attacker) => {
      const { auth, token } = attacker
      await prepare(
        attacker,
        numbers(300).map((at) => ['SADD', `set ${at}`, ...numbers(1000)]),
      )
      const batch = JSON.stringify(numbers(1000).map((at) => ({ op: 'put', key: `${at}`, value: 'x' })))
      const edits = (at: number): string =>
        commandText(['SREM', `set ${at}`, 1]) + commandText(['SADD', `set ${at}`, 1])
      await Promise.all([
        attacker.flood(
          'redis',
          300,
          (at) => auth + commandText(['SINTERCARD', 2, `set ${at}`, `set ${at}`]).repeat(500),
        ),
        attacker.flood('redis', 300, (at) => auth + edits(at).repeat(250)),
        attacker.flood(
          'http',
          40,
          (head('POST /v1/batch/default', `Bearer ${token}`, batch.length) + batch).repeat(10),
        ),
      ])
    },
  },
]
