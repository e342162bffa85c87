/**
 * A preload that takes stack traces in all threads, at their first calls of `Atomics.load`. For
 * each, it appends the thread's file and the caller's frame to the file that CALL_SITES names.
 */
import { appendFileSync } from 'node:fs'
import { basename } from 'node:path'
import { preloadInAllThreads } from '../support/all-threads.ts'

preloadInAllThreads(import.meta.url)

const { load } = Atomics
let tracesLeft = 100
Atomics.load = new Proxy(load, {
  apply(...call) {
    if (--tracesLeft === 0) Atomics.load = load
    appendFileSync(process.env['CALL_SITES']!, `${basename(process.argv[1]!)}${new Error().stack!.split('\n')[2]}\n`)
    return Reflect.apply(...call)
  },
})
