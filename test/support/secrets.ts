/** Finds marked values in the files of a store, also inside compressed blocks. */
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { zstdDecompressSync } from 'node:zlib'

const zstdMagic = Buffer.of(0x28, 0xb5, 0x2f, 0xfd)

/** Returns a value that `secretsIn` finds by its name, which has only letters, digits and dashes. */
export const secret = (name: string, bytes = 200): string => `<secret:${name}>`.padEnd(bytes, ' some text')

/** Returns the names of the secrets in the bytes of a file. */
export function secretsIn(bytes: Uint8Array): string[] {
  const file = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  const parts = [file]
  for (let at = file.indexOf(zstdMagic); at >= 0; at = file.indexOf(zstdMagic, at + 1)) {
    try {
      parts.push(zstdDecompressSync(file.subarray(at, at + 2 ** 21)))
    } catch {
      // Other bytes may look like the start of a frame.
    }
  }
  const names: string[] = []
  for (const part of parts) {
    for (let at = part.indexOf('<secret:'); at >= 0; at = part.indexOf('<secret:', at + 1))
      names.push(...(/^<secret:([\w-]+)>/.exec(part.toString('latin1', at, at + 64))?.slice(1) ?? []))
  }
  return names
}

/** Returns the sorted names of the secrets in all files below a directory whose paths end in `suffix`. */
export function secretsBelow(directory: string, suffix = ''): string[] {
  const read = (path: string): string[] => (statSync(path).isFile() ? secretsIn(readFileSync(path)) : [])
  for (;;) {
    const paths = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((path) => path.endsWith(suffix))
    try {
      return [...new Set(paths.flatMap((path) => read(join(directory, path))))].sort()
    } catch (error) {
      // A running node has replaced a file.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    }
  }
}
