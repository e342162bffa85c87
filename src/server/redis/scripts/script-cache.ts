/**
 * Caches scripts by their SHA-1, for EVALSHA. Each user sees only its own scripts. Each serving
 * thread has a cache, and the caches of a cluster exchange broadcasts (../../broadcasts.ts) of
 * binary text:
 *
 *   message                 effect                        response
 *   add, user, text         keeps the script
 *   clear, user             forgets the user's scripts
 *   locate, user, SHA-1s                                  its id, then the SHA-1s that it has
 *   fetch, user, SHA-1, id                                the text, only from the cache with that id
 *
 * A cache can lack a script because its thread has restarted, it has missed the broadcast, or the
 * script came with an EVAL on another thread. It then sends `locate` before `fetch`. Otherwise
 * every cache that has the script would respond with the whole text.
 */
import { randomUUID } from 'node:crypto'
import { RedisLimits } from '../../../config.ts'
import { textOf, toBytes } from '../../../model/redis/binary-text.ts'
import { Refusal } from '../../../model/redis/reply.ts'
import { settled } from '../../../os/settled.ts'
import { BroadcastKind, type Broadcasts, type Parts } from '../../broadcasts.ts'
import { UserCache } from '../user-cache.ts'
import { isSha, type Script, scriptOf } from './script.ts'

type Operation = 'add' | 'clear' | 'locate' | 'fetch'

type Entry = {
  readonly script: Script
  /** Whether the script was sent to all caches, so that SCRIPT LOAD need not send it again. */
  readonly isShared: boolean
  /** The number of scripts that the cache had taken when this entry was set. */
  readonly additions: number
}

const overheadBytes = 256

export class ScriptCache {
  readonly #id = randomUUID()
  readonly #broadcasts: Broadcasts
  readonly #entries = new UserCache<string, Entry>(
    RedisLimits.scriptCacheBytesMax,
    ({ script }) => overheadBytes + script.shebang.length + script.body.length,
  )
  #additions = 0

  constructor(broadcasts: Broadcasts) {
    this.#broadcasts = broadcasts
    broadcasts.listen(BroadcastKind.scripts, (message) => this.#receive(message.map(textOf)).map(toBytes))
  }

  // Methods that use only this thread's cache.

  find(user: string, sha: string): Script | undefined {
    const entry = this.#entries.get(user, sha)
    // Setting the entry again makes it the newest, so a script in use is evicted last. That costs
    // about as much as a short script, and only an addition evicts, so once between two is enough.
    if (entry !== undefined && entry.additions < this.#additions) this.#set(user, entry.script, entry.isShared)
    return entry?.script
  }

  isShared(user: string, sha: string): boolean {
    return this.find(user, sha) !== undefined && this.#entries.get(user, sha)!.isShared
  }

  add(user: string, script: Script): void {
    if (this.find(user, script.sha) === undefined) this.#insert(user, script, false)
  }

  remove(user: string, sha: string): void {
    this.#entries.delete(user, sha)
  }

  // Methods that reach all caches that respond in time. They reject with the errors of a broadcast.

  async share(user: string, { sha, shebang, body }: Script): Promise<void> {
    if (!this.isShared(user, sha)) await this.#send('add', user, [shebang + body])
  }

  async clear(user: string): Promise<void> {
    await this.#send('clear', user, [])
  }

  /** Returns the id of a cache that has the script, for each SHA-1 that has one. */
  async locate(user: string, shas: readonly string[]): Promise<ReadonlyMap<string, string>> {
    const wanted = [...new Set(shas.filter(isSha))]
    const holders = new Map<string, string>()
    let holder = ''
    // The responses are concatenated. A cache's id is a UUID, so it never looks like a SHA-1.
    for (const part of wanted.length === 0 ? [] : await this.#send('locate', user, wanted)) {
      if (!isSha(part)) holder = part
      else if (!holders.has(part)) holders.set(part, holder)
    }
    return holders
  }

  /** Fetches a script from the cache that `locate` found. Does nothing if that cache has evicted it since. */
  async fetch(user: string, sha: string, holder: string): Promise<void> {
    if (this.find(user, sha) !== undefined) return
    for (const text of await this.#send('fetch', user, [sha, holder])) this.add(user, scriptOf(text))
  }

  async #send(operation: Operation, user: string, texts: readonly string[]): Promise<string[]> {
    const message = [operation, user, ...texts].map(toBytes)
    return (await settled<Parts>((done) => this.#broadcasts.send(BroadcastKind.scripts, message, 'cluster', done))).map(
      textOf,
    )
  }

  #receive([operation, user = '', ...texts]: readonly string[]): readonly string[] {
    const [first = '', holder] = texts
    switch (operation as Operation) {
      case 'add':
        this.#addShared(user, first)
        return []
      case 'clear':
        this.#entries.clear(user)
        return []
      case 'locate': {
        const known = texts.filter((sha) => this.#entries.get(user, sha) !== undefined)
        return known.length === 0 ? [] : [this.#id, ...known]
      }
      case 'fetch': {
        const script = holder === this.#id ? this.find(user, first) : undefined
        return script === undefined ? [] : [script.shebang + script.body]
      }
      default:
        return []
    }
  }

  #insert(user: string, script: Script, isShared: boolean): void {
    this.#additions++
    this.#set(user, script, isShared)
  }

  #set(user: string, script: Script, isShared: boolean): void {
    this.#entries.set(user, script.sha, { script, isShared, additions: this.#additions })
  }

  #addShared(user: string, text: string): void {
    try {
      this.#insert(user, scriptOf(text), true)
    } catch (thrown) {
      // Ignore an invalid script from another node, because an exception here would crash this
      // thread.
      if (!(thrown instanceof Refusal)) throw thrown
    }
  }
}
