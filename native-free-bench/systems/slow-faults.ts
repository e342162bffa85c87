/** Ways to make any server process slow from the outside, so that all systems get the same faults. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'

export type SlowFault = {
  readonly name: string
  /** Completes "One node ...". */
  readonly description: string
  /** The fault lasts until the result is disposed. */
  begin(pid: number): Promise<AsyncDisposable> | AsyncDisposable
}

export const slowFaults: readonly SlowFault[] = [
  { name: 'starved', description: 'stops for 40 of every 50 ms', begin: (pid) => pause(pid, 40, 50) },
  { name: 'pauses', description: 'stops for 300 ms of every second', begin: (pid) => pause(pid, 300, 1000) },
  { name: 'slow disk', description: 'needs 50 ms more for each sync', begin: (pid) => delaySyncs(pid, 50) },
]

function pause(pid: number, stopMs: number, everyMs: number): AsyncDisposable {
  let isOver = false
  const repeat = async (): Promise<void> => {
    while (!isOver) {
      process.kill(pid, 'SIGSTOP')
      await delay(stopMs)
      process.kill(pid, 'SIGCONT')
      await delay(everyMs - stopMs)
    }
  }
  const ended = repeat()
  return {
    [Symbol.asyncDispose]() {
      isOver = true
      return ended
    },
  }
}

/**
 * Uses strace, because etcd does not call the C library, so no preloaded library could delay it.
 * While strace is attached, the other system calls of the process also take a little longer.
 */
async function delaySyncs(pid: number, delayMs: number): Promise<AsyncDisposable> {
  const calls = 'fsync,fdatasync'
  const args = ['-f', `--attach=${pid}`, `--trace=${calls}`, `--inject=${calls}:delay_enter=${delayMs}ms`]
  const strace = spawn('strace', args, { stdio: ['ignore', 'ignore', 'pipe'] })
  const closed = once(strace, 'close')
  let output = ''
  strace.stderr.setEncoding('utf8').on('data', (text: string) => {
    output += text
  })
  // Its first line says that it has attached, or why it cannot.
  await Promise.race([once(strace.stderr, 'data'), closed])
  return {
    async [Symbol.asyncDispose]() {
      strace.kill()
      await closed
      if (!output.includes('sync('))
        throw new Error(`strace delayed no sync. It needs root, or kernel.yama.ptrace_scope=0. It said: ${output}`)
    },
  }
}
