/**
 * The scripts that EVALSHA finds. Each user has its own. Each serving thread has a copy, and sends its
 * changes to the other threads of its node. Other nodes do not learn of them: there a client gets
 * NOSCRIPT, and sends the script again.
 */
import { BroadcastChannel, type MessagePort, receiveMessageOnPort } from 'node:worker_threads'
import { Limits } from '../../../config.ts'
import { UserCache } from '../user-cache.ts'
import type { Script } from './script.ts'

/** A change of the cache. A change without `add` or `remove` removes all scripts of the user. */
type Change = { readonly user: string; readonly add?: Script; readonly remove?: string }

const overheadBytes = 256

export class ScriptCache {
  readonly #channel: BroadcastChannel
  readonly #scripts = new UserCache<string, Script>(
    Limits.scriptCacheBytesMax,
    ({ body }) => overheadBytes + body.length,
  )

  constructor(nodeId: string) {
    this.#channel = new BroadcastChannel(`scripts of ${nodeId}`)
    this.#channel.onmessage = ({ data }) => this.#apply(data)
    this.#channel.unref()
  }

  find(user: string, sha: string): Script | undefined {
    this.#catchUp()
    const script = this.#scripts.get(user, sha)
    if (script !== undefined) this.#scripts.set(user, sha, script)
    return script
  }

  add(user: string, script: Script): void {
    if (this.find(user, script.sha) === undefined) this.#change({ user, add: script })
  }

  remove(user: string, sha: string): void {
    this.#change({ user, remove: sha })
  }

  clear(user: string): void {
    this.#change({ user })
  }

  /**
   * Applies pending changes from other threads. A client may already have the reply to a change
   * whose message the event loop has not delivered yet.
   */
  #catchUp(): void {
    // Node takes a channel here, although its types do not say so.
    const port = this.#channel as unknown as MessagePort
    for (let got = receiveMessageOnPort(port); got !== undefined; got = receiveMessageOnPort(port)) {
      this.#apply(got.message)
    }
  }

  #change(change: Change): void {
    this.#catchUp()
    this.#apply(change)
    this.#channel.postMessage(change)
  }

  #apply({ user, add, remove }: Change): void {
    if (add !== undefined) this.#scripts.set(user, add.sha, add)
    else if (remove !== undefined) this.#scripts.delete(user, remove)
    else this.#scripts.clear(user)
  }
}
