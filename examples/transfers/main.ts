/** Moves money between accounts. No money appears or vanishes, and no account goes below zero. */
import { randomInt, randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, SunwiseError } from 'sunwise/client'

await using store = connect({ endpoints: ['http://127.0.0.1:7070', 'http://127.0.0.1:7071', 'http://127.0.0.1:7072'] })
const bank = store.bucket('strong')

// A transaction takes keys that have the same {tag}.
const ledger = `{ledger-${randomUUID()}}`
const accounts = ['ada', 'bob', 'eve', 'max'].map((name) => `${ledger}account:${name}`)

/** Reads keys as of one moment. */
async function read(keys: readonly string[]) {
  const results = await bank.transaction(
    [],
    keys.map((key) => ({ op: 'get', key })),
  )
  return results.map(({ entry }) => entry)
}

/** Returns false if the money is not there. A transfer with the same `id` applies only once. */
async function transfer(id: string, from: string, to: string, amount: number): Promise<boolean> {
  if (from === to || !Number.isSafeInteger(amount) || amount <= 0) throw new RangeError('Invalid transfer')
  const receipt = `${ledger}transfer:${id}`
  for (let attempt = 1; ; attempt++) {
    try {
      const [source, target, earlier] = await read([from, to, receipt])
      // An attempt that failed with an unknown outcome may have applied.
      if (earlier !== undefined) return true
      if (source!.json<number>() < amount) return false
      await bank.transaction(
        [
          { key: from, ifUnchanged: source },
          { key: to, ifUnchanged: target },
          { key: receipt, ifNoneMatch: '*' },
        ],
        [
          { op: 'put', key: from, value: source!.json<number>() - amount },
          { op: 'put', key: to, value: target!.json<number>() + amount },
          { op: 'put', key: receipt, value: { from, to, amount } },
        ],
      )
      return true
    } catch (error) {
      const mayRetry = error instanceof SunwiseError && (error.code === 'PRECONDITION_FAILED' || error.retryable)
      if (!mayRetry || attempt === 100) throw error
      await sleep(randomInt(10 * attempt))
    }
  }
}

async function showTotal(when: string): Promise<void> {
  const balances = (await read(accounts)).map((entry) => entry!.json<number>())
  const overdrawn = balances.filter((balance) => balance < 0).length
  console.log(`${when}: ${balances.reduce((sum, balance) => sum + balance)} in total, ${overdrawn} overdrawn`)
}

await bank.transaction(
  [],
  accounts.map((key) => ({ op: 'put', key, value: 100 })),
)
await showTotal('at first')

const [ada, bob] = accounts as [string, string]
await Promise.all([transfer('rent', ada, bob, 30), transfer('rent', ada, bob, 30)])
console.log(`after paying the rent twice: ada has ${(await bank.get(ada))!.text()}`)
console.log(`a transfer of 500 succeeds: ${await transfer('car', ada, bob, 500)}`)

// Each account pays the others, all at the same time.
await Promise.all(
  accounts.map(async (from) => {
    const others = accounts.filter((account) => account !== from)
    for (let round = 0; round < 15; round++) await transfer(randomUUID(), from, others[round % 3]!, randomInt(1, 80))
  }),
)
await showTotal('after 60 random transfers')
