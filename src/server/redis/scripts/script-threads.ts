/**
 * Starts, lends and ends the threads that run scripts (script-main.ts). They are plain workers,
 * because piscina's bookkeeping for a task costs more than a short script.
 */
import { Worker } from 'node:worker_threads'
import { RedisLimits } from '../../../config.ts'
import { moduleUrl, workerOptions } from '../../../os/worker-options.ts'
import { BatchProgress } from './batch-progress.ts'
import type { Missing, ScriptTask, TaskResult } from './task.ts'

/** All threads but one end after this time without a script. */
const idleMs = 10_000

export class ScriptThread {
  readonly progress = new BatchProgress()
  readonly #worker = new Worker(moduleUrl('script-main', import.meta.url), {
    ...workerOptions(),
    workerData: this.progress.words,
    resourceLimits: { maxYoungGenerationSizeMb: 4, maxOldGenerationSizeMb: 256 },
  })
  #batch: PromiseWithResolvers<(TaskResult | Missing)[]> | undefined
  #onEnd: (() => void) | undefined

  constructor(onEnd: () => void) {
    this.#onEnd = onEnd
    this.#worker.on('message', (outcomes) => {
      this.#batch?.resolve(outcomes)
      // An idle thread must not keep large replies alive.
      this.#batch = undefined
    })
    this.#worker.on('error', (error) => this.end(error))
  }

  get hasEnded(): boolean {
    return this.#onEnd === undefined
  }

  /** Resolves when the thread has loaded Lua. From then on, it does not keep the process running. */
  async start(): Promise<void> {
    await this.run([])
    this.#worker.unref()
  }

  /** Runs one batch at a time. Rejects if the thread ends first. */
  run(tasks: readonly ScriptTask[]): Promise<(TaskResult | Missing)[]> {
    this.progress.reset()
    this.#worker.postMessage(tasks)
    this.#batch = Promise.withResolvers()
    return this.#batch.promise
  }

  end(cause?: unknown): void {
    const onEnd = this.#onEnd
    this.#onEnd = undefined
    this.#batch?.reject(cause)
    void this.#worker.terminate()
    onEnd?.()
  }
}

export class ScriptThreads {
  /** The thread that was used last is last, so that the others can end. */
  #idle: { readonly thread: ScriptThread; readonly sinceMs: number }[] = []
  /** Each gets the next thread that is free, which need not be the one that was started for it. */
  readonly #waiting: PromiseWithResolvers<ScriptThread>[] = []
  #count = 0
  #starting = 0
  #idleTimer: NodeJS.Timeout | undefined

  /** Rejects if a thread is needed and cannot start. The caller limits the number of waiting calls. */
  borrow(): ScriptThread | Promise<ScriptThread> {
    const idle = this.#idle.pop()
    if (idle !== undefined) return idle.thread
    const waiting = Promise.withResolvers<ScriptThread>()
    this.#waiting.push(waiting)
    this.#startIfNeeded()
    return waiting.promise
  }

  giveBack(thread: ScriptThread): void {
    if (thread.hasEnded) return
    if (this.#waiting.length > 0) return this.#waiting.shift()!.resolve(thread)
    this.#idle.push({ thread, sinceMs: performance.now() })
    if (this.#count > 1) this.#idleTimer ??= setTimeout(() => this.#endIdle(), idleMs).unref()
  }

  #startIfNeeded(): void {
    if (this.#starting < this.#waiting.length && this.#count < RedisLimits.scriptThreadsMax) void this.#start()
  }

  async #start(): Promise<void> {
    this.#starting++
    try {
      const thread: ScriptThread = new ScriptThread(() => this.#forget(thread))
      this.#count++
      await thread.start()
      this.giveBack(thread)
    } catch (error) {
      this.#waiting.shift()?.reject(error)
    }
    this.#starting--
    this.#startIfNeeded()
  }

  #forget(ended: ScriptThread): void {
    this.#count--
    this.#idle = this.#idle.filter(({ thread }) => thread !== ended)
    this.#startIfNeeded()
  }

  #endIdle(): void {
    for (const { thread, sinceMs } of this.#idle)
      if (this.#count > 1 && performance.now() - sinceMs >= idleMs) thread.end()
    this.#idleTimer = this.#count > 1 ? this.#idleTimer!.refresh() : undefined
  }
}
