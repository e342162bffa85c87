/** Damages the files of backups, and lets their disk fail. */
import fs, { readFileSync, writeFileSync } from 'node:fs'
import promises, { type FileHandle, open } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import type { TestContext } from 'node:test'
import { preambleOf } from '../../../src/cli/backup/backup-format.ts'

/** By default in the middle, which only a reader of the whole file sees. */
export function flipBit(file: string, at?: number): void {
  const bytes = readFileSync(file)
  bytes[at ?? bytes.length >> 1]! ^= 1
  writeFileSync(file, bytes)
}

/** Gives a backup the preamble of a later release. */
export function raiseFormat(file: string): void {
  const preamble = preambleOf(99)
  writeFileSync(file, Buffer.concat([preamble, readFileSync(file).subarray(preamble.length)]))
}

/** Until the test ends, a read that is not direct gets the file that `cachedCopyOf` names, as if from the page cache. */
export function interceptCache(t: TestContext, cachedCopyOf: (file: string) => string | undefined): void {
  const [{ createReadStream }, openFile] = [fs, promises.open]
  const direct = fs.constants.O_DIRECT ?? 0
  // A mock would record each of the many calls with its stack.
  fs.createReadStream = (file, options) => createReadStream(cachedCopyOf(String(file)) ?? file, options)
  promises.open = (file, flags, mode) =>
    typeof flags === 'number' && (flags & direct) !== 0
      ? openFile(file, flags & ~direct)
      : openFile(cachedCopyOf(String(file)) ?? file, flags, mode)
  syncBuiltinESMExports()
  t.after(() => {
    fs.createReadStream = createReadStream
    promises.open = openFile
    syncBuiltinESMExports()
  })
}

/** Returns a function that moves the clock of the commands by some days, until the test ends. */
export function shiftableClock(t: TestContext): (days: number) => void {
  const { now } = Date
  let offsetMs = 0
  Date.now = () => now() + offsetMs
  t.after(() => {
    Date.now = now
  })
  return (days) => {
    offsetMs += Math.round(days * 24 * 3_600_000)
  }
}

export function throwFullDisk(): never {
  throw Object.assign(new Error('ENOSPC: no space left on device, write'), { code: 'ENOSPC', syscall: 'write' })
}

/** Until the test ends, a command's writes to backups, exports and inventories store what `onWrite` returns. */
export async function interceptWrites(
  t: TestContext,
  onWrite: (bytes: Uint8Array, isInventory: boolean) => Uint8Array,
): Promise<void> {
  await using any = await open(import.meta.filename)
  const handles: FileHandle = Object.getPrototypeOf(any)
  const { appendFile } = handles
  const writeFile = fs.writeFileSync
  t.mock.method(handles, 'appendFile', async function (this: FileHandle, bytes: Uint8Array) {
    await appendFile.call(this, onWrite(bytes, false))
  })
  t.mock.method(fs, 'writeFileSync', (file: number | string, bytes: Uint8Array) =>
    writeFile(file, typeof file === 'number' ? onWrite(bytes, true) : bytes),
  )
  syncBuiltinESMExports()
  t.after(() => {
    t.mock.restoreAll()
    syncBuiltinESMExports()
  })
}
