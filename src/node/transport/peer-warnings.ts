/** Says why this node does not talk to a peer. */
import { peerLabel } from '../../base/events.ts'
import type { Clock, Logger } from '../../env.ts'
import type { PeerProblem } from './peer-counters.ts'

/** The problems that last until an operator corrects a certificate, a release or a directory. */
const refusalProblems: readonly PeerProblem[] = [
  'magic',
  'version',
  'clusterVersion',
  'cluster',
  'sameNode',
  'certificate',
  'tls',
]
/** Longer than the pauses between the attempts of a refused node. */
export const refusalRememberedMs = 30_000
export const refusalsMax = 8

export type PeerWarningsOptions = {
  readonly clock: Pick<Clock, 'monotonicMs'>
  readonly logger: Logger
  /** Returns the name of the node that the topology has at an address. */
  readonly nameAt?: (address: string) => string | undefined
}

/** Logs the problems with peers, and remembers the refused handshakes for the status. */
export class PeerWarnings {
  readonly #options: PeerWarningsOptions
  /** The latest refusal of each address, oldest first. */
  readonly #refusals = new Map<string, { readonly reason: string; readonly atMs: number }>()

  constructor(options: PeerWarningsOptions) {
    this.#options = options
  }

  /** `address` has no port if the peer has dialed, and has not said who it is. */
  warn(address: string, problem: PeerProblem, more?: string): void {
    const { clock, logger, nameAt } = this.#options
    const reason = peerProblemText(problem, more)
    logger.emit('peer.failed', { member: nameAt?.(address), address, reason })
    if (!refusalProblems.includes(problem)) return
    this.#refusals.delete(address)
    this.#refusals.set(address, { reason, atMs: clock.monotonicMs() })
    if (this.#refusals.size > refusalsMax) this.#refusals.delete(this.#refusals.keys().next().value!)
  }

  /** Forgets the refusal of a peer whose handshake has now succeeded. */
  admitted(address: string): void {
    this.#refusals.delete(address)
  }

  /** Returns a text for each peer that was refused recently, or has refused this node. */
  refusals(): string[] {
    const { clock, nameAt } = this.#options
    return [...this.#refusals]
      .filter(([, { atMs }]) => clock.monotonicMs() - atMs < refusalRememberedMs)
      .map(([address, { reason }]) => `${peerLabel(nameAt?.(address), address)}: ${reason}`)
      .sort()
  }
}

const versionAdvice = 'Run the same release on both'

/** `more`: details, or empty. */
function peerProblemText(problem: PeerProblem, more = ''): string {
  const advice = problem === 'version' || problem === 'clusterVersion' ? `. ${versionAdvice}` : ''
  return `${problemTexts[problem]}${more === '' ? '' : ` (${more})`}${advice}`
}

const problemTexts: { readonly [Problem in PeerProblem]: string } = {
  magic: 'it does not speak the peer protocol; perhaps only one of the two nodes has certificates',
  version: 'it has no cluster version in common with this node',
  clusterVersion: 'one of the two nodes does not support the version of the cluster',
  type: 'it sent an unexpected type of frame',
  flags: 'it sets flags that this version does not know',
  length: 'it sent a frame or message that is too large',
  checksum: 'it sent damaged data',
  content: 'it sent malformed data',
  memory: 'there is no memory left for its messages',
  cluster: 'it belongs to another cluster',
  sameNode: 'it has the id of this node: a data directory was copied',
  certificate:
    'one of the two certificates lacks the URI sunwise:node, is for another node or only for clients, or has an expired authority',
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
