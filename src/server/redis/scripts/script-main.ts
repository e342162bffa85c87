/** The entry point of a script thread (script-threads.ts). It responds to each batch with its outcomes. */
import { parentPort, workerData } from 'node:worker_threads'
import { BatchProgress } from './batch-progress.ts'
import { runBatch } from './script-worker.ts'
import type { ScriptTask } from './task.ts'

const progress = new BatchProgress(workerData)
parentPort!.on('message', (tasks: readonly ScriptTask[]) => parentPort!.postMessage(runBatch(tasks, progress)))
