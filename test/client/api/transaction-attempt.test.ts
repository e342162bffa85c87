import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { StoredDigits } from '../../../src/client/api/numbers/stored-digits.ts'
import { Prefetcher } from '../../../src/client/api/read-modify-write/prefetcher.ts'
import type { RetriedCall } from '../../../src/client/api/read-modify-write/retried-call.ts'
import { type BucketOfStore, SeparateCalls } from '../../../src/client/api/read-modify-write/separate-calls.ts'
import { TransactionAttempt } from '../../../src/client/api/read-modify-write/transaction-attempt.ts'

test('A commit has succeeded if its repeat finds that the first response was too large to store', async () => {
  const commitWith = async (error: SunwiseError): Promise<void> => {
    const digits = new StoredDigits()
    const attempt = new TransactionAttempt({
      call: {} as RetriedCall,
      prefetcher: new Prefetcher(),
      separate: new SeparateCalls({ store: {}, name: 'strong' } as BucketOfStore, digits),
      digits,
      schema: undefined,
      options: {},
      send: () => Promise.reject(error),
    })
    await attempt.run((tx) => tx.put('a', 1))
    await attempt.commit()
  }
  await commitWith(new SunwiseError('RESPONSE_LIMIT', 'An earlier attempt has run', { outcome: 'unknown' }))
  await assert.rejects(commitWith(new SunwiseError('RESPONSE_LIMIT', 'Too large')), { outcome: 'none' })
  await assert.rejects(commitWith(new SunwiseError('TIMEOUT', 'No response')), { outcome: 'unknown' })
})
