/** Runs data commands on values in memory. */
import assert from 'node:assert/strict'
import { textOf } from '../../../src/model/redis/binary-text.ts'
import { Collection } from '../../../src/model/redis/collection.ts'
import type { CollectionType } from '../../../src/model/redis/collection-json.ts'
import { hasArity } from '../../../src/model/redis/command.ts'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { Keyspace } from '../../../src/model/redis/keyspace.ts'
import type { Reply } from '../../../src/model/redis/reply.ts'
import { WorkMeter } from '../../../src/model/redis/work.ts'
import { withoutIndex } from '../../../src/model/versions/collection-format.ts'
import type { Content } from '../../../src/model/versions/mutation.ts'

/** Returns the stored form of a hash or set with these fields. */
export function storedOf(type: CollectionType, fields: Iterable<readonly [string, string]>): Uint8Array {
  const collection = new Collection(type, undefined, new WorkMeter())
  collection.plan(new Map(fields)).apply()
  return collection.encode()
}

export const storedHashOf = (fields: Iterable<readonly [string, string]>): Uint8Array => storedOf('hash', fields)
export const storedSetOf = (members: Iterable<string>): Uint8Array =>
  storedOf(
    'set',
    [...members].map((member) => [member, '']),
  )

/** Bytes and a status are text. An error is its text after a minus sign. */
function plain(reply: Reply): unknown {
  if (reply instanceof Uint8Array) return textOf(reply)
  if (reply === null || typeof reply !== 'object') return reply
  if (!('type' in reply)) return reply.map(plain)
  if ('items' in reply) return reply.items.map(plain)
  return 'text' in reply ? `${reply.type === 'error' ? '-' : ''}${reply.text}` : reply
}

export class Database {
  readonly contents = new Map<string, Content>()
  nowMs = 1_800_000_000_000
  valueBytesMax = 1024 * 1024
  #seed = 0

  keyspace(contentOf = (key: string) => this.contents.get(key)): Keyspace {
    return new Keyspace({ nowMs: this.nowMs, valueBytesMax: this.valueBytesMax, seed: this.#seed++, contentOf })
  }

  /** Takes the arguments, or a line that has them between spaces. */
  run(line: string | readonly string[], keyspace = this.keyspace()): unknown {
    const args = typeof line === 'string' ? line.split(' ') : line
    const command = dataCommands.get(args[0]!.toLowerCase())!
    assert.ok(hasArity(command, args), `The arity of ${args[0]}`)
    const reply = keyspace.run(command, args)
    this.store(keyspace)
    return plain(reply)
  }

  store({ changes }: Keyspace): void {
    for (const [key, content] of changes) {
      if (content === undefined) this.contents.delete(key)
      else this.contents.set(key, content)
    }
  }

  /** Runs each command, and checks its reply. */
  check(...units: readonly (readonly [line: string | readonly string[], reply: unknown])[]): void {
    for (const [line, expected] of units) {
      const reply = this.run(line)
      if (expected instanceof RegExp) assert.match(String(reply), expected)
      else assert.deepEqual({ line, reply }, { line, reply: expected })
    }
  }

  /** Stores any bytes, as a peer can. */
  put(key: string, contentType: string, value: string | Uint8Array): void {
    this.contents.set(key, { contentType, value: new Uint8Array(Buffer.from(value)), expiresAtMs: 0 })
  }

  /** Returns the content type and the value, as HTTP shows them. */
  shown(key: string): [string, string] {
    const { contentType, value } = this.contents.get(key)!
    return [contentType, Buffer.from(withoutIndex(contentType, value)).toString()]
  }
}
