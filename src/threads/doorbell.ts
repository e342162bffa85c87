/**
 * Wakes a thread that sleeps in its event loop when a ring buffer (threads/ring/ring-buffer.ts) has
 * frames for it, or has space again. Each pair of threads shares a MessageChannel. The message is
 * constant and has no data: the woken thread checks all of its ring buffers.
 *
 * Ringing is expensive. The sender needs about 8 us, and the receiver wakes 25 us later. So a
 * thread rings the bell only when a ring buffer requests a wake-up, and counts how often it does.
 * `Atomics.waitAsync` is equally fast, but it does not keep the event loop alive. It also needs a
 * promise per sleep and cannot be cancelled when a thread ends.
 *
 * The doorbell does not know the rings and does not detect dead threads. Messages to a dead thread
 * are lost.
 */
import { MessageChannel, type MessagePort } from 'node:worker_threads'
import { assert } from '../base/assert.ts'
import type { ThreadId } from '../base/ids.ts'

/** Creates the two ports that connect two threads. Post each port to its thread, and list it in `transferList`. */
export function createBellPorts(): readonly [MessagePort, MessagePort] {
  const channel = new MessageChannel()
  return [channel.port1, channel.port2]
}

/** The doorbell of one thread. Owns the ports that it is connected with. */
export class Doorbell {
  readonly #ports: (MessagePort | undefined)[] = []
  #onWake: (() => void) | undefined = undefined
  #isReferenced = true
  /** Number of bells that this thread rang. Each costs a system call and wakes a thread. */
  bellsRung = 0
  /** Number of bells heard. Several threads may ring at once for the same sleep. */
  bellsHeard = 0

  /**
   * Sets the callback, which runs in its own event loop iteration for each bell heard. Call this
   * once, before `connect`.
   */
  onWake(callback: () => void): void {
    assert(this.#onWake === undefined, 'A doorbell must have only one callback')
    this.#onWake = callback
  }

  /** Connects to thread `peer` through this side's port. Closes the port of an earlier incarnation of that thread. */
  connect(peer: ThreadId, port: MessagePort): void {
    assert(this.#onWake !== undefined, 'Doorbell.connect() must come after onWake()')
    this.disconnect(peer)
    this.#ports[peer] = port
    port.on('message', this.#hear)
    if (!this.#isReferenced) port.unref()
  }

  /** Disconnects thread `peer`. Does nothing if it is not connected. */
  disconnect(peer: ThreadId): void {
    const port = this.#ports[peer]
    if (port === undefined) return
    this.#ports[peer] = undefined
    port.off('message', this.#hear)
    port.close()
  }

  /** Wakes thread `peer`. Does nothing if it is not connected: a thread checks its ring buffers after connecting. */
  ring(peer: ThreadId): void {
    const port = this.#ports[peer]
    if (port === undefined) return
    this.bellsRung++
    port.postMessage(0)
  }

  /** Lets the process or thread end although bells may still arrive. */
  unref(): void {
    this.#isReferenced = false
    for (const port of this.#ports) port?.unref()
  }

  /** Disconnects all threads. */
  [Symbol.dispose](): void {
    for (let peer = 0; peer < this.#ports.length; peer++) this.disconnect(peer as ThreadId)
  }

  readonly #hear = (): void => {
    this.bellsHeard++
    this.#onWake?.()
  }
}
