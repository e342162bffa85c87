import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import {
  hashPassword,
  matchesHash,
  passwordHashesWaitingMax,
  shareHashLock,
  withHashLock,
} from '../../../src/server/auth/passwords.ts'

test('a hash has its own salt, and matches only its password, however its accents are composed (slow)', async () => {
  const [one, other] = await Promise.all([hashPassword('caf\u00e9 au lait'), hashPassword('caf\u00e9 au lait')])
  assert.match(one, /^\$scrypt\$ln=15,r=8,p=1\$/)
  assert.notEqual(one, other)
  assert.equal(await matchesHash('cafe\u0301 au lait', one), true)
  assert.equal(await matchesHash('cafe au lait', one), false)
})

test('a stored hash is checked with its own parameters, up to the memory limit', async () => {
  // From Python's hashlib.scrypt.
  const golden = '$scrypt$ln=4,r=2,p=3$AAECAwQFBgcICQoLDA0ODw$2/++j/LGWavb7ntzPM2+VvMnApyVmgbkmL0ZU/AIfdM'
  assert.equal(await matchesHash('correct horse', golden), true)
  await assert.rejects(matchesHash('correct horse', golden.replace('ln=4', 'ln=24')), /memory limit|params/i)
  await assert.rejects(matchesHash('correct horse', 'correct horse'), /unknown format/)
})

test('a password that is short, long or has control characters is refused, and not repeated', async () => {
  for (const password of ['hunter2', 'hunter2'.repeat(40), 'hunter2\nhunter2', 'hunter2\ud800x']) {
    await assert.rejects(hashPassword(password), (error: Error & { code: string }) => {
      assert.equal(error.code, 'BAD_USER')
      assert.doesNotMatch(error.message, /hunter/)
      return true
    })
  }
})

test('the threads of a node compute one hash at a time (slow)', async () => {
  const lock = new BigInt64Array(new SharedArrayBuffer(8))
  // Holders now, and overlaps so far.
  const counts = new Int32Array(new SharedArrayBuffer(8))
  const module = new URL('../../../src/server/auth/passwords.ts', import.meta.url).href
  const script = `
    const { lock, counts, module } = require('node:worker_threads').workerData
    import(module).then(({ shareHashLock, withHashLock }) => {
      shareHashLock(lock)
      for (let turn = 0; turn < 10; turn++) withHashLock(async () => {
        if (Atomics.add(counts, 0, 1) > 0) Atomics.add(counts, 1, 1)
        await new Promise((resolve) => setTimeout(resolve, 20))
        Atomics.sub(counts, 0, 1)
      })
    })`
  const workers = [0, 1].map(() => new Worker(script, { eval: true, workerData: { lock, counts, module } }))
  assert.deepEqual(await Promise.all(workers.map((worker) => once(worker, 'exit'))), [[0], [0]])
  assert.deepEqual([...counts], [0, 0])
})

test('the lock of a thread that crashed expires', async () => {
  const expiry = process.hrtime.bigint() + 100_000_000n
  shareHashLock(BigInt64Array.of(expiry))
  assert.ok((await withHashLock(async () => process.hrtime.bigint())) > expiry)
})

test('new passwords are limited, and a login does not wait for all of them (nightly)', async () => {
  let hashed = 0
  const hash = (): Promise<number> => hashPassword('correct horse').then(() => hashed++)
  const waiting = Array.from({ length: passwordHashesWaitingMax }, hash)
  await assert.rejects(hash(), { code: 'OVERLOADED' })
  assert.ok((await withHashLock(async () => hashed)) <= 2)
  await Promise.all(waiting)
  await hash()
})
