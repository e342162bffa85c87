/** The kinds of calls to a simulated disk, and the ways in which they fail. */
import { SunwiseError } from '../../src/base/errors.ts'

/** Kinds of calls. `create` is both `create` and `createNow`. */
export const diskCallKinds = [
  'open',
  'create',
  'size',
  'read',
  'write',
  'sync',
  'rename',
  'remove',
  'syncDirectory',
  'list',
  'makeDirectory',
] as const
export type DiskCallKind = (typeof diskCallKinds)[number]

/** Calls that change the disk or its durable state. Crashes at other calls reveal nothing new. */
export const changingKinds: readonly DiskCallKind[] = [
  'create',
  'write',
  'sync',
  'rename',
  'remove',
  'syncDirectory',
  'makeDirectory',
]

/** Lets reads take time. Both methods get the number of bytes that the file has for the read. */
export type ReadTime = {
  /** Called for each read that blocks its thread. */
  block(bytes: number): void
  /** Called for each asynchronous read, which ends when `finish` is called. */
  delay(bytes: number, finish: () => void): void
}

export type DiskFault = {
  readonly kind: DiskCallKind
  /**
   * EIO becomes DISK_FAILED. ENOSPC becomes DISK_FULL, or DISK_FAILED for syncs. Only `sync` and
   * `syncDirectory` can lie.
   */
  readonly error: 'EIO' | 'ENOSPC' | 'lie'
  /** Affects only calls on this path or below it. */
  readonly path?: string
  /** The first matching call that fails. Default: 1, the next one. */
  readonly nth?: number
  /** Number of calls that fail from that one on. Default: 1. Infinity: all. */
  readonly times?: number
  /** For writes: number of bytes written before the error. Default: random. */
  readonly writtenBytes?: number
}

/** Thrown by the call with a planned crash, and by all later calls until `crash` or `kill`. */
export class SimCrash extends Error {
  override name = 'SimCrash'
}

export type PlannedFault = { readonly fault: DiskFault; skip: number; left: number }
/** The planned fault or crash of a call. */
export type Verdict = { readonly fault: DiskFault | undefined; readonly crashes: boolean }

export function zeroCounts(): Record<DiskCallKind, number> {
  return Object.fromEntries(diskCallKinds.map((kind) => [kind, 0])) as Record<DiskCallKind, number>
}

export function ioError(action: string, path: string, code: string): SunwiseError {
  const message = `Cannot ${action} "${path}": ${code}`
  const cause = Object.assign(new Error(message), { code })
  return code === 'ENOSPC'
    ? new SunwiseError('DISK_FULL', message, { outcome: 'none', cause })
    : new SunwiseError('DISK_FAILED', message, { cause })
}

/** Returns coded errors, and rethrows all others, which are bugs. */
export function coded(error: unknown): SunwiseError {
  if (error instanceof SunwiseError) return error
  throw error
}
