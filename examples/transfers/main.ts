/** Moves money between accounts. No money appears or vanishes, and no account goes below zero. */
import { randomInt, randomUUID } from 'node:crypto'
import { connect } from 'sunwise/client'

await using store = connect({ endpoints: ['http://127.0.0.1:7070', 'http://127.0.0.1:7071', 'http://127.0.0.1:7072'] })
const bank = store.bucket('strong')

// A transaction takes keys that have the same {tag}.
const ledger = `{ledger-${randomUUID()}}`
const accounts = ['ada', 'bob', 'eve', 'max'].map((name) => `${ledger}account:${name}`)

/** Returns false if the money is not there. A transfer with the same `id` applies only once. */
async function transfer(id: string, from: string, to: string, amount: number): Promise<boolean> {
  if (from === to || !Number.isSafeInteger(amount) || amount <= 0) throw new RangeError('Invalid transfer')
  const receipt = `${ledger}transfer:${id}`
  return await bank.transaction(async (tx) => {
    const [source, earlier] = await tx.getMany([from, receipt])
    if (earlier !== undefined) return true
    if (source!.json<number>() < amount) return false
    tx.increment(from, -amount)
    tx.increment(to, amount)
    tx.put(receipt, { from, to, amount })
    return true
  })
}

async function showTotal(when: string): Promise<void> {
  // A transaction reads all keys as of one moment.
  const entries = await bank.transaction((tx) => tx.getMany(accounts))
  const balances = entries.map((entry) => entry!.json<number>())
  const overdrawn = balances.filter((balance) => balance < 0).length
  console.log(`${when}: ${balances.reduce((sum, balance) => sum + balance)} in total, ${overdrawn} overdrawn`)
}

await bank.transaction((tx) => {
  for (const account of accounts) tx.put(account, 100)
})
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
