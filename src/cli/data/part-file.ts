/**
 * A command writes to `FILE.part`, and renames that to `FILE` when it is complete. A second command
 * for the same file replaces the part, as it replaces that of a killed command. The first one then
 * fails, instead of publishing what the second has written so far.
 */
import { fstatSync, lstatSync, readlinkSync, realpathSync, rmSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'

export const partOf = (file: string): string => `${file}.part`

/**
 * Returns the file that a command's result replaces. A rename would replace a link, a named pipe or
 * a device itself, and the data would never get where the user expects it.
 *
 * @throws BAD_CONFIG if it is no regular file
 */
export function replacedFileOf(path: string): string {
  if (statSync(path, { throwIfNoEntry: false })?.isFile() === false) {
    const advice = 'Name one. An export reaches a pipe or a device through "-"'
    throw new SunwiseError(
      'BAD_CONFIG',
      `Cannot write "${path}": it would replace something else than a regular file. ${advice}`,
    )
  }
  if (lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return path
  return replacedFileOf(resolve(realpathSync(dirname(path)), readlinkSync(path)))
}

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
