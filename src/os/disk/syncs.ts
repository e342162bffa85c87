/**
 * The calls that force data to the disk. The threads of a temporary store skip them, because no
 * later process run reads its files.
 */
import * as fs from 'node:fs'
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'

const settingName = 'sunwise.skipsSyncs'
let isSkipping = getEnvironmentData(settingName) === true

/** Turns syncs off in this thread, and in all threads that it starts from now on. */
export function skipSyncs(): void {
  isSkipping = true
  setEnvironmentData(settingName, true)
}

export const skipsSyncs = (): boolean => isSkipping

export function fsync(descriptor: number, done: fs.NoParamCallback): void {
  if (isSkipping) process.nextTick(done, null)
  else fs.fsync(descriptor, done)
}

export function fdatasync(descriptor: number, done: fs.NoParamCallback): void {
  if (isSkipping) process.nextTick(done, null)
  else fs.fdatasync(descriptor, done)
}

export function fsyncSync(descriptor: number): void {
  if (!isSkipping) fs.fsyncSync(descriptor)
}

export function fdatasyncSync(descriptor: number): void {
  if (!isSkipping) fs.fdatasyncSync(descriptor)
}
