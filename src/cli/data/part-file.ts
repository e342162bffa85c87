/**
 * A command writes to `FILE.part`, and renames that to `FILE` when it is complete. A second command
 * for the same file replaces the part, as it replaces that of a killed command. The first one then
 * fails, instead of publishing what the second has written so far.
 */
import { fstatSync, rmSync, statSync } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'

export const partOf = (file: string): string => `${file}.part`

function isOwnPart(file: string, descriptor: number): boolean {
  const { ino } = fstatSync(descriptor, { bigint: true })
  return statSync(partOf(file), { bigint: true, throwIfNoEntry: false })?.ino === ino
}

/** @throws CONFLICT unless `descriptor` is still the part of `file` */
export function checkOwnPart(file: string, descriptor: number): void {
  if (isOwnPart(file, descriptor)) return
  const what = `another command has replaced or removed "${partOf(file)}"`
  throw new SunwiseError('CONFLICT', `Cannot complete "${file}": ${what}. Run one command at a time`)
}

export function removeOwnPart(file: string, descriptor: number): void {
  if (isOwnPart(file, descriptor)) rmSync(partOf(file), { force: true })
}
