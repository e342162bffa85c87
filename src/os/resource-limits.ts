/**
 * Shortages of file descriptors and threads. They are temporary, so operations that fail for this
 * reason are retried later and not treated as faults.
 *
 * Client connections must leave enough descriptors for the store's files. The system always assigns
 * the lowest free number. The number of a new connection therefore shows how many descriptors the
 * process uses.
 */
import { readFileSync } from 'node:fs'
import type { Socket } from 'node:net'
import { SunwiseError } from '../base/errors.ts'
import { ConnectionLimits } from '../config.ts'

/** Returns whether the process or the machine has run out of file descriptors. */
export function isDescriptorShortage(error: unknown): boolean {
  return error instanceof Error && 'code' in error && (error.code === 'EMFILE' || error.code === 'ENFILE')
}

/** Returns whether an operation failed for lack of a file descriptor or a thread. */
export function isShortage(error: unknown): boolean {
  if (isDescriptorShortage(error)) return true
  if (error instanceof SunwiseError) return error.code === 'OVERLOADED' || isShortage(error.cause)
  return error instanceof Error && 'code' in error && error.code === 'ERR_WORKER_INIT_FAILED'
}

/**
 * Returns how many file descriptors this process may open. Infinite if unknown: only Linux exposes
 * the limit in a file.
 */
function descriptorsMax(): number {
  try {
    const found = /^Max open files +(\d+)/m.exec(readFileSync('/proc/self/limits', 'latin1'))
    return found === null ? Number.POSITIVE_INFINITY : Number(found[1])
  } catch {
    return Number.POSITIVE_INFINITY
  }
}

/** Decides whether a listener can keep a new connection, by the descriptors that are left. */
export class DescriptorGuard {
  /** Number of descriptors that the process may use before it refuses connections. */
  readonly numbersMax: number

  /** `from` says who connects. Other nodes may use more descriptors than clients. */
  constructor(from: 'client' | 'node') {
    const kept = ConnectionLimits.descriptorsKeptShare
    this.numbersMax = Math.floor(descriptorsMax() * (1 - (from === 'client' ? kept : kept / 2)))
  }

  /** Returns whether the connection uses a descriptor reserved for files. The caller then has to close it at once. */
  isTooMany(socket: Socket): boolean {
    // Node has no public API for the number. On Windows there is none.
    const { _handle: handle } = socket as Socket & { readonly _handle?: { readonly fd?: number } | null }
    return (handle?.fd ?? -1) >= this.numbersMax
  }
}
