/** Splits the stream of a backup into its preamble, its frames and its footer. */
export function partsOf(stream: Buffer): Buffer[] {
  const parts = [stream.subarray(0, 44)]
  for (let at = 44; at < stream.length - 4; at += parts.at(-1)!.length)
    parts.push(stream.subarray(at, at + 5 + stream.readUInt32LE(at + 1) + 32))
  return [...parts, stream.subarray(-4)]
}

/** Returns the checksum of the trailer, in hexadecimal. */
export const lastChecksumOf = (stream: Buffer): string => partsOf(stream).at(-2)!.subarray(-32).toString('hex')
