/** Counters of a transport. */
import type { FrameFault } from './frame.ts'
import type { HandshakeRefusal } from './handshake.ts'

/** Reasons for closing a connection. */
export type PeerProblem =
  | FrameFault
  | HandshakeRefusal
  | 'handshakeTimeout'
  | 'silent'
  | 'dead'
  | 'unidentified'
  | 'replaced'
  | 'overstays'
  | 'tls'

/** Traffic with other nodes. */
export type PeerTraffic = {
  /** Number of connected nodes, and bytes queued for all nodes. */
  readonly connected: number
  readonly queueBytes: number
  readonly counters: PeerCounters
  /** When the certificate in use expires, if there is one. */
  readonly certificateExpiryMs?: number | undefined
}

export class PeerCounters {
  bytesSent = 0
  bytesReceived = 0
  framesSent = 0
  framesReceived = 0
  messagesSent = 0
  messagesReceived = 0
  /** Messages that were accepted and then lost with their connection. */
  messagesDropped = 0
  /** Messages that were not accepted. */
  messagesRefused = 0
  /** Established connections, and connections that ended or failed to open. */
  connects = 0
  disconnects = 0
  /** Connections in which the node reached itself, because a name may resolve to this node. */
  selfGreetings = 0
  /** Number of times that changed certificates took effect. */
  renewals = 0
  readonly #problems = new Map<string, number>()

  count(direction: 'in' | 'out', problem: PeerProblem): void {
    const name = `${direction} ${problem}`
    this.#problems.set(name, (this.#problems.get(name) ?? 0) + 1)
  }

  /** Returns how often a problem occurred in one direction. */
  problems(direction: 'in' | 'out', problem: PeerProblem): number {
    return this.#problems.get(`${direction} ${problem}`) ?? 0
  }
}
