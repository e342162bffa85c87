/** Builds the write commands that a coordinator sends to a replica with other replicas. */
import type { WriteCommand } from '../../src/shard/command-codec.ts'
import type { Mutation } from '../../src/versions/mutation.ts'
import { encodeMutation } from '../../src/versions/mutation-codec.ts'

let lastId = 0

/** Returns an empty put that replaces all that the replica holds, unless `parts` say otherwise. */
export function writeCommand(
  key: Uint8Array,
  nowMs: number,
  parts: Partial<Mutation>,
  {
    durability = 'os',
    versionSetBytesMax = 1024,
  }: Partial<Pick<WriteCommand, 'durability' | 'versionSetBytesMax'>> = {},
): WriteCommand & { readonly mutation: Uint8Array } {
  const mutation = encodeMutation({
    kind: 'put',
    operand: new Uint8Array(0),
    contentType: 'text/plain',
    expiresAtMs: 0,
    stamp: { timeUs: 1000 * Math.floor(nowMs), id: ++lastId },
    isBlind: false,
    context: undefined,
    condition: undefined,
    needsDedupId: false,
    ...parts,
  })
  return { bucketId: 1, key, mutation, versionSetBytesMax, durability }
}
