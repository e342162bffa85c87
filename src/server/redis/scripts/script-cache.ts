/**
 * The scripts that EVALSHA finds. Each serving thread has a copy, and sends its changes to the other
 * threads of its node. Other nodes do not learn of them: there a client gets NOSCRIPT, and sends the
 * script again.
 */
import { BroadcastChannel, type MessagePort, receiveMessageOnPort } from 'node:worker_threads'
import { Limits } from '../../../config.ts'
import type { Script } from './script.ts'

type Change = { readonly add: Script } | { readonly remove: string } | 'clear'

const overheadBytes = 256

export class ScriptCache {
  readonly #channel: BroadcastChannel
  /** The least recently used is first. */
  readonly #scripts = new Map<string, Script>()
  #bytes = 0

  constructor(nodeId: string) {
    this.#channel = new BroadcastChannel(`scripts of ${nodeId}`)
    this.#channel.onmessage = ({ data }) => this.#apply(data)
    this.#channel.unref()
  }

  find(sha: string): Script | undefined {
    this.#catchUp()
    const script = this.#scripts.get(sha)
    if (script !== undefined) this.#apply({ add: script })
    return script
  }

  add(script: Script): void {
    if (this.find(script.sha) === undefined) this.#change({ add: script })
  }

  remove(sha: string): void {
    this.#change({ remove: sha })
  }

  clear(): void {
    this.#change('clear')
  }

  /** A client may already have the reply to a change whose message the event loop has not delivered. */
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

  #apply(change: Change): void {
    if (change === 'clear') {
      this.#scripts.clear()
      this.#bytes = 0
    } else if ('remove' in change) this.#forget(change.remove)
    else {
      this.#forget(change.add.sha)
      this.#scripts.set(change.add.sha, change.add)
      this.#bytes += overheadBytes + change.add.body.length
      while (this.#bytes > Limits.scriptCacheBytesMax) this.#forget(this.#scripts.keys().next().value!)
    }
  }

  #forget(sha: string): void {
    const script = this.#scripts.get(sha)
    if (script !== undefined) this.#bytes -= overheadBytes + script.body.length
    this.#scripts.delete(sha)
  }
}
