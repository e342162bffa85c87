/** Transactions that are functions, on a cluster of three processes. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { type Client, connect, SunwiseError, type Transaction } from '../../../src/client/connect.ts'
import { transactionSuite } from '../../conformance/transaction-suite.ts'
import { patient, until } from '../../support/wait.ts'
import { TorturedCluster } from '../../torture/tortured-cluster.ts'

const held = new AsyncDisposableStack()
let starting: Promise<TorturedCluster> | undefined
after(() => held.disposeAsync())

/** Returns the cluster of this file. A tier without these tests starts none. */
function sharedCluster(): Promise<TorturedCluster> {
  starting ??= (async () => {
    const cluster = held.use(new TorturedCluster({ random: new SeededRandom(1), hasHook: false, log: () => {} }))
    await cluster.begin(3)
    return cluster
  })()
  return starting
}

async function newClient(options: { readonly timeoutMs?: number } = patient): Promise<Client> {
  const endpoints = (await sharedCluster()).nodes.map(({ httpPort }) => `http://127.0.0.1:${httpPort}`)
  return held.use(connect({ endpoints, ...options }))
}

const numberAt = async (tx: Transaction, key: string): Promise<number> => (await tx.get(key))?.json<number>() ?? 0

transactionSuite('A cluster', newClient, ' (slow)')

test('Three clients that contend for one record all finish with the default time limit (slow)', async (t) => {
  const clients = await Promise.all([newClient({}), newClient({}), newClient({})])
  let runs = 0
  const change = async (tx: Transaction): Promise<number> => {
    runs++
    const count = (await numberAt(tx, '{contended}record')) + 1
    tx.put('{contended}record', count)
    tx.put(`{contended}index:${count}`, '')
    return count
  }
  const calls = Array.from({ length: 180 }, (_, index) => clients[index % 3]!.bucket('strong').transaction(change))
  assert.equal(new Set(await Promise.all(calls)).size, calls.length)
  t.diagnostic(`${runs} runs for ${calls.length} calls`)
})

test('Transfers keep their sum, and count once, while nodes are killed and paused (slow)', async (t) => {
  const cluster = await sharedCluster()
  const random = new SeededRandom(1)
  // Each node leads some ledgers. An empty account has no key, so most transfers read an absent one.
  const ledgers = Array.from({ length: 6 }, (_, index) => `{ledger${index}}`)
  const accountsOf = (ledger: string): string[] => ['a', 'b', 'c', 'd', 'e'].map((name) => ledger + name)
  const sumOf = async (tx: Transaction, ledger: string): Promise<number> => {
    let sum = 0
    for (const account of accountsOf(ledger)) sum += await numberAt(tx, account)
    return sum
  }
  const transfer = async (tx: Transaction, ledger: string, id: string): Promise<void> => {
    const accounts = accountsOf(ledger)
    const [from, to] = [accounts[random.below(5)]!, accounts[random.below(5)]!]
    const amount = await numberAt(tx, from)
    tx.delete(from)
    // Spreads the money, because it would otherwise gather in one account.
    if (amount > 1) tx.put(from, amount >> 1)
    const total = (await numberAt(tx, to)) + amount - (amount >> 1)
    if (total > 0) tx.put(to, total)
    tx.increment(ledger + id)
  }
  const banks = (await Promise.all([newClient(), newClient(), newClient()])).map((each) => each.bucket('strong'))
  for (const ledger of ledgers) await banks[0]!.put(`${ledger}a`, 3)

  const counts = new Map<string, readonly number[]>()
  const sums = new Set<number>()
  let isRunning = true
  const lanes = ledgers.flatMap((ledger) =>
    banks.map(async (bank, lane) => {
      for (let round = 0; isRunning; round++) {
        const id = `receipt:${lane}:${round}`
        try {
          if (round % 8 === 7) sums.add(await bank.transaction((tx) => sumOf(tx, ledger)))
          await bank.transaction((tx) => transfer(tx, ledger, id))
          counts.set(ledger + id, [1])
        } catch (error) {
          if (!(error instanceof SunwiseError && error.retryable)) throw error
          counts.set(ledger + id, error.outcome === 'none' ? [0] : [0, 1])
        }
      }
    }),
  )
  const progress = (): Promise<unknown> => {
    const goal = counts.size + 60
    return until('further transfers have ended', () => counts.size >= goal)
  }
  const injectFaults = async (): Promise<void> => {
    const [first, second, third] = cluster.nodes
    await progress()
    cluster.pause(first!)
    // The length of the fault: enough for the others to replace the leaders on that node.
    await sleep(2500)
    cluster.resume(first!)
    await progress()
    await cluster.kill(second!)
    await progress()
    await cluster.start(second!)
    await cluster.untilWhole()
    await cluster.kill(third!)
    await progress()
  }
  const faults = injectFaults().finally(() => {
    isRunning = false
  })
  await Promise.all([faults, ...lanes])

  for (const ledger of ledgers) sums.add(await banks[0]!.transaction((tx) => sumOf(tx, ledger)))
  assert.deepEqual([...sums], [3])
  const receipts = await banks[0]!.getMany([...counts.keys()])
  for (const [index, [key, allowed]] of [...counts].entries())
    assert.ok(allowed.includes(receipts[index]?.json<number>() ?? 0), key)
  t.diagnostic(`${counts.size} transfers`)
  assert.deepEqual(cluster.wrong, [])
})
