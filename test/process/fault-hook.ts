/**
 * Injects faults into a server under test. Preloaded into every thread by `--import`, it wraps the
 * functions of node:fs that write, and executes orders from a directory. The product does not know
 * about it.
 *
 * SUNWISE_TEST_FAULTS is JSON with these fields:
 *
 * - `data`: only calls on files in this directory count and can fail
 * - `failNth`: the n-th counted call of the process fails once, with `code`
 * - `orders`: a directory in which a file `shard-N` gives one order to the worker of shard N
 * - `clockOffsetMs`: offset of the wall clock of the process
 *
 * Orders:
 *
 * - `exit`, `throw`, `hang`, `stall` (for one second)
 * - `fail CALL CODE`: the next call with this name fails
 * - `delay CALL MS`: the next call with this name and a callback starts MS later
 * - `full MS`: the disk is full for MS
 * - `break COMMAND`: this Redis data command throws a TypeError from now on
 * - `drag COMMAND MS`: this Redis data command blocks its thread for MS from now on
 * - `slow MS EACH`: for MS, each sync takes at least EACH milliseconds
 * - `block CALLS FILE`: these comma-separated calls hang while FILE exists among the orders
 *
 * Every injected fault is reported on stderr, and so is the number of counted calls at exit.
 */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { getEnvironmentData, isMainThread, setEnvironmentData, workerData } from 'node:worker_threads'
import { preloadInAllThreads } from '../support/all-threads.ts'

export type Faults = {
  readonly data: string
  readonly failNth?: number
  readonly code?: string
  readonly orders?: string
  readonly clockOffsetMs?: number
}

type AnyFunction = (...values: unknown[]) => unknown

/** Calls that need disk space, and calls that wait for the disk. */
const growing = new Set(['write', 'ftruncate'])
const syncing = new Set(['fsync', 'fdatasync'])

const text = process.env['SUNWISE_TEST_FAULTS']
if (text !== undefined) install(JSON.parse(text) as Faults)

function install(faults: Faults): void {
  preloadInAllThreads(import.meta.url)
  const shared = 'sunwise-test-fault-count'
  if (isMainThread) setEnvironmentData(shared, new SharedArrayBuffer(4) as never)
  const count = new Int32Array(getEnvironmentData(shared) as unknown as SharedArrayBuffer)
  const shard = (workerData as { shard?: number } | null)?.shard
  const { readlinkSync, existsSync, readFileSync, unlinkSync } = fs
  const wanted: { call: string; code: string }[] = []
  const delays: { call: string; ms: number }[] = []
  let fullUntilMs = 0
  let blocked = { calls: [] as string[], file: '' }
  let slow = { untilMs: 0, ms: 0 }
  /**
   * Whether this thread has used its files. If a shard ends earlier, its start has failed, which is
   * a different fault.
   */
  let isWorking = false

  const report = (line: string): void => {
    fs.writeSync(2, `fault hook: ${line}\n`)
  }
  const pathOf = (what: unknown): string => {
    if (typeof what !== 'number') return String(what)
    try {
      return readlinkSync(`/proc/self/fd/${what}`)
    } catch {
      return ''
    }
  }
  const fault = (call: string, what: unknown): Error | undefined => {
    const path = pathOf(what)
    if (!path.startsWith(`${faults.data}/`) && path !== faults.data) return undefined
    isWorking = true
    const number = Atomics.add(count, 0, 1) + 1
    let code = number === faults.failNth ? (faults.code ?? 'EIO') : undefined
    const order = wanted.findIndex((entry) => entry.call === call)
    if (order >= 0) code = wanted.splice(order, 1)[0]!.code
    if (performance.now() < fullUntilMs && growing.has(call)) return failure(call, 'ENOSPC')
    if (code === undefined) return undefined
    report(`${call} of ${path.slice(faults.data.length)} fails with ${code} (call ${number})`)
    return failure(call, code)
  }
  const isSlow = (call: string): boolean => performance.now() < slow.untilMs && syncing.has(call)
  const isBlocked = (call: string): boolean => blocked.calls.includes(call) && existsSync(blocked.file)
  const functions = fs as unknown as Record<string, AnyFunction>
  const calls = ['open', 'write', 'fsync', 'fdatasync', 'ftruncate', 'rename', 'unlink', 'rmdir', 'mkdir', 'link']
  for (const call of calls) {
    const atOnce = functions[`${call}Sync`]!
    functions[`${call}Sync`] = (...values) => {
      const error = fault(call, values[0])
      if (error !== undefined) throw error
      if (isSlow(call)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, slow.ms)
      while (isBlocked(call)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
      return atOnce.apply(fs, values)
    }
    const later = functions[call]!
    functions[call] = (...values) => {
      if (isBlocked(call)) return void setTimeout(functions[call]!, 50, ...values)
      const error = fault(call, values[0])
      if (error === undefined) {
        const delay = delays.findIndex((entry) => entry.call === call)
        if (isSlow(call)) return void setTimeout(() => later.apply(fs, values), slow.ms)
        if (delay < 0) return later.apply(fs, values)
        report(`${call} waits`)
        setTimeout(() => later.apply(fs, values), delays.splice(delay, 1)[0]!.ms)
        return undefined
      }
      setImmediate(values.at(-1) as AnyFunction, error)
      return undefined
    }
  }
  syncBuiltinESMExports()

  const { clockOffsetMs = 0 } = faults
  const now = Date.now
  if (clockOffsetMs !== 0) Date.now = () => now() + clockOffsetMs

  if (isMainThread) process.on('exit', () => report(`${count[0]} calls`))
  const { orders } = faults
  if (orders === undefined || shard === undefined) return
  const order = join(orders, `shard-${shard}`)
  setInterval(() => {
    if (!isWorking || !existsSync(order)) return
    const [what, call, code] = readFileSync(order, 'utf8').trim().split(' ')
    unlinkSync(order)
    report(`shard ${shard}: ${what} ${call ?? ''}`)
    if (what === 'exit') process.exit(7)
    if (what === 'throw') throw new Error('Thrown by order')
    if (what === 'hang') for (;;);
    if (what === 'stall') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)
    if (what === 'break' || what === 'drag')
      void impairCommand(call!, what === 'drag' ? Number(code) : undefined).then(() => report(`${call} is impaired`))
    if (what === 'fail') wanted.push({ call: call!, code: code! })
    if (what === 'delay') delays.push({ call: call!, ms: Number(code) })
    if (what === 'block') blocked = { calls: call!.split(','), file: join(orders, code!) }
    if (what === 'full') fullUntilMs = performance.now() + Number(call)
    if (what === 'slow') slow = { untilMs: performance.now() + Number(call), ms: Number(code) }
  }, 10).unref()
}

/** Replaces the handler of a Redis command in this thread. Without `blockMs`, it throws. */
async function impairCommand(name: string, blockMs: number | undefined): Promise<void> {
  const { dataCommands } = await import('../../src/model/redis/data-commands.ts')
  const run = (): string => {
    if (blockMs === undefined) throw new TypeError('Broken by order')
    return Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blockMs)
  }
  Object.assign(dataCommands.get(name)!, { run })
}

function failure(call: string, code: string): Error {
  return Object.assign(new Error(`${code}: injected, ${call}`), { code, syscall: call })
}
