/** Sunwise reads only the formats that it writes. It converts nothing. */
import { SunwiseError } from './errors.ts'

/** Returns the error for data of an older or newer format. `what` names it, with its path. */
export function otherFormat(what: string, found: number | string, supported: number | string): SunwiseError {
  const message =
    `Cannot use ${what}: it has format ${found}, and this version of Sunwise reads only format ${supported}. ` +
    'Run "sunwise export" with the version that wrote it, then "sunwise import" with this version on a new directory'
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}
