/** Logs why this node does not talk to a peer. Repeats of a warning are rate-limited. */
import type { Clock } from '../../env.ts'
import type { PeerProblem } from './peer-counters.ts'

const intervalMs = 60_000
const textsMax = 256
const versionAdvice =
  'Run the same version on both, or move the data to a new cluster with "sunwise export" and "sunwise import"'

export class PeerWarnings {
  readonly #clock: Clock
  readonly #warn: ((line: string) => void) | undefined
  /** Time of the last warning by text, oldest first. */
  readonly #warnedMs = new Map<string, number>()

  constructor(clock: Clock, warn: ((line: string) => void) | undefined) {
    this.#clock = clock
    this.#warn = warn
  }

  /** Logs a problem with the peer at `where`. */
  warn(where: string, problem: PeerProblem, more = ''): void {
    const advice = problem === 'version' ? `. ${versionAdvice}` : ''
    this.say(`Peer ${where}: ${problemTexts[problem]}${more === '' ? '' : ` (${more})`}${advice}`)
  }

  /** Logs a text, unless it was logged recently. */
  say(text: string): void {
    const nowMs = this.#clock.monotonicMs()
    if (this.#warn === undefined || nowMs - (this.#warnedMs.get(text) ?? Number.NEGATIVE_INFINITY) < intervalMs) return
    this.#warnedMs.delete(text)
    this.#warnedMs.set(text, nowMs)
    if (this.#warnedMs.size > textsMax) this.#warnedMs.delete(this.#warnedMs.keys().next().value!)
    this.#warn(text)
  }
}

const problemTexts: { readonly [Problem in PeerProblem]: string } = {
  magic: 'it does not speak the peer protocol; perhaps only one of the two nodes has certificates',
  version: 'it has no protocol version in common with this node',
  type: 'it sent an unexpected type of frame',
  flags: 'it sets flags that this version does not know',
  length: 'it sent a frame or message that is too large',
  checksum: 'it sent damaged data',
  content: 'it sent malformed data',
  memory: 'there is no memory left for its messages',
  clock: 'its messages have future timestamps: the clock of one of the two nodes was paused',
  cluster: 'it belongs to another cluster',
  sameNode: 'it has the id of this node: a data directory was copied',
  certificate: 'its certificate is for another node, or only for connections of clients',
  full: 'it has reached its connection limit',
  closing: 'it is stopping',
  handshakeTimeout: 'it did not finish the handshake in time',
  silent:
    'it closed the connection without a reason. It may be stopping, or only one of the two nodes has certificates; check its log',
  dead: 'it stopped responding',
  unidentified: 'too many connections were waiting for a handshake',
  replaced: 'it has connected again',
  overstays: 'it kept using a connection that this node has closed',
  tls: 'one of the two nodes has no certificate that the other trusts',
}
