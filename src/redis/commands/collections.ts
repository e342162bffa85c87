/** What the commands on hashes and sets share. Each reads its whole value, and writes it as a whole. */
import { Limits } from '../../config.ts'
import { bigIntegerOf, cursorOf, scanOptionsOf } from '../arguments.ts'
import { type CollectionType, decodeItems } from '../collection-json.ts'
import type { Args } from '../command.ts'
import { matchesGlob } from '../glob.ts'
import { type Keyspace, replyTooLarge } from '../keyspace.ts'
import { Refusal, type Reply, replyBytes } from '../reply.ts'
import { getTyped, hashContentType, setContentType } from '../values.ts'

const forms = { hash: 'object', set: 'array' } as const

/** Returns the members of a set, or the fields of a hash, each followed by its value. */
export function itemsAt(keyspace: Keyspace, key: string, type: CollectionType): string[] {
  const held = getTyped(keyspace, key, type)
  const items = held === undefined ? [] : decodeItems(held.value, type)
  if (items !== undefined) return items
  throw new Refusal(
    `ERR the key has the content type of a ${type}, but is no JSON ${forms[type]} of strings; replace or delete it`,
  )
}

/** Without a value, the key is deleted. */
export function putCollection(
  keyspace: Keyspace,
  key: string,
  type: CollectionType,
  value: Uint8Array | undefined,
  expiresAtMs: number,
): void {
  const contentType = type === 'hash' ? hashContentType : setContentType
  keyspace.set(key, value && { expiresAtMs, contentType, value })
}

/** Parses the count of HRANDFIELD or SRANDMEMBER. */
export function sampleCountOf(text: string): number {
  const count = bigIntegerOf(text)
  const max = 2n ** 63n - 1n
  if (count < -max) throw new Refusal(`ERR value is out of range, value must between ${-max} and ${max}`)
  return Number(count)
}

/** Returns up to `count` different items at random. A negative count allows repeats, and is exact. */
export function sampleOf<Item>(keyspace: Keyspace, items: Item[], count: number): Item[] {
  if (count >= items.length || items.length === 0) return items
  const { random } = keyspace
  if (count < 0) {
    if (-count * replyBytes('') > Limits.redisReplyBytesMax) throw replyTooLarge
    keyspace.spend(-count)
    return Array.from({ length: -count }, () => random.pick(items))
  }
  return Array.from({ length: count }, () => {
    const index = random.below(items.length)
    const item = items[index]!
    items[index] = items.at(-1)!
    items.pop()
    return item
  })
}

/** Returns all matches at once, as Redis does for small values. A page would cost as much as the whole. */
export function scan(keyspace: Keyspace, args: Args, type: CollectionType): Reply {
  cursorOf(args[2]!)
  const items = itemsAt(keyspace, args[1]!, type)
  if (items.length === 0) return ['0', []]
  const isHash = type === 'hash'
  const { pattern, hasValues } = scanOptionsOf(args, 3, isHash ? 'novalues' : undefined)
  const spend = (steps: number): void => keyspace.spend(steps)
  const found: string[] = []
  for (let at = 0; at < items.length; at += isHash ? 2 : 1) {
    if (pattern !== undefined && !matchesGlob(pattern, items[at]!, spend)) continue
    found.push(items[at]!)
    if (isHash && hasValues) found.push(items[at + 1]!)
  }
  return ['0', found]
}
