import { syncBuiltinESMExports } from 'node:module'
import threads from 'node:worker_threads'

/**
 * Makes every worker that this thread starts import `url` first. A preload calls this with its own
 * URL, because the threads of a store do not inherit preloads.
 */
export function preloadInAllThreads(url: string): void {
  threads.Worker = class extends threads.Worker {
    constructor(file: string | URL, options: threads.WorkerOptions = {}) {
      const { execArgv } = options
      super(file, execArgv === undefined ? options : { ...options, execArgv: [...execArgv, `--import=${url}`] })
    }
  }
  syncBuiltinESMExports()
}
