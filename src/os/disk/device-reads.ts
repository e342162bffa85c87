/** Measures how much a thread reads from storage devices. Only Linux counts that per thread. */
import { closeSync, openSync, readSync } from 'node:fs'
import { isDescriptorShortage } from '../resource-limits.ts'

const path = '/proc/thread-self/io'
const pattern = /^read_bytes: (\d+)$/m
const buffer = Buffer.alloc(512)
let isKnown = process.platform === 'linux'

/**
 * Returns the bytes that devices have read for the calling thread so far. Undefined if the system
 * does not report this, or no file descriptor is free. Takes a few microseconds.
 */
export function deviceBytesRead(): number | undefined {
  if (!isKnown) return undefined
  try {
    const descriptor = openSync(path, 'r')
    try {
      const bytes = readSync(descriptor, buffer, 0, buffer.length, 0)
      const found = pattern.exec(buffer.toString('latin1', 0, bytes))
      if (found !== null) return Number(found[1])
    } finally {
      closeSync(descriptor)
    }
  } catch (error) {
    if (isDescriptorShortage(error)) return undefined
    // Some kernels do not count reads, and some sandboxes hide the file.
  }
  isKnown = false
  return undefined
}
