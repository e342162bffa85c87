/** Says why this node does not talk to a peer. */
import type { PeerProblem } from './peer-counters.ts'

const versionAdvice = 'Run the same release on both'

/** `more`: details, or empty. */
export function peerProblemText(problem: PeerProblem, more = ''): string {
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
