/** Shrinks source maps, which have a position for every token. Stack traces need only lines and calls. */
import { decode, encode } from '@jridgewell/sourcemap-codec'

const call = /new |await |[\w$#]+(?:\?\.)?\(/y

/** Returns the map of `code` with only the positions of calls, of renamed names, and of each new line of the source. */
export function withFewerPositions(mapText: string, code: string): string {
  const map = JSON.parse(mapText)
  const lines = code.split('\n')
  const mappings = decode(map.mappings).map((segments, line) =>
    segments.filter(([column, source, sourceLine, , name], index) => {
      const before = segments[index - 1]
      call.lastIndex = column
      return before?.[1] !== source || before?.[2] !== sourceLine || name !== undefined || call.test(lines[line]!)
    }),
  )
  return JSON.stringify({ ...map, mappings: encode(mappings) })
}
