/**
 * A program with an embedded store that writes one key after the other, and prints the result of
 * each write as a JSON line. It continues after errors until the store has failed permanently. Then
 * it ends without closing anything. Arguments: directory.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { open, SunwiseError } from '../../../src/index.ts'
import { applicationLogger } from '../../support/event-log.ts'

const [dir] = process.argv.slice(2)
const say = (line: object): void => {
  process.stdout.write(`${JSON.stringify(line)}\n`)
}
const store = await open({
  dir: dir!,
  shards: 2,
  memoryBytes: 160 * 1024 * 1024,
  logger: applicationLogger((line) => say({ log: line })),
})
for (let index = 0; ; index++) {
  const key = `key ${index % 50}`
  try {
    await store.put(key, String(index))
    say({ key, value: String(index), acknowledged: true })
  } catch (error) {
    const { code, outcome } = error instanceof SunwiseError ? error : { code: String(error), outcome: 'unknown' }
    say({ key, value: String(index), code, outcome })
    if (code === 'WORKERS_FAILED') break
    await sleep(5)
  }
}
let readCode: unknown
try {
  store.getSync('key 0')
} catch (error) {
  readCode = error instanceof SunwiseError ? error.code : error
}
say({ readCode })
