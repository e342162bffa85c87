import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import {
  admissionCodec,
  type ClusterIdentity,
  type FounderPlacement,
  MemberAdmission,
} from '../../../src/cluster/membership/admission.ts'

const identity: ClusterIdentity = {
  clusterId: '0123456789abcdef',
  clusterVersion: 1,
  clusterKey: Uint8Array.from({ length: 16 }, (_, index) => index),
}
const nonce = Uint8Array.from({ length: 16 }, (_, index) => 0xf0 + index)
/** Always generates the nonce above. */
const random = { fill: (into: Uint8Array): void => into.set(nonce), u32: () => 0 }

const clusterOf = (founder: string): string => Buffer.from(founder).toString('hex').padStart(16, 'c')
/** The node named "manual" waits to be admitted, so it has no placement. */
const placementOf = (name: string): FounderPlacement | undefined =>
  name === 'manual' ? undefined : { name, weight: 2, site: 'east', zone: `zone ${name}` }

/** Nodes that list each other as seeds. Messages arrive at once, unless the receiver is down. */
class Waiting {
  readonly nodes = new Map<string, MemberAdmission>()
  readonly down = new Set<string>()
  /** Members of the cluster that was founded last. */
  founders: readonly string[] = []
  /** Names of admitted nodes. `new` marks a node that has just voted for the cluster. */
  readonly admitted: string[] = []
  nowMs = 0

  constructor(...names: readonly string[]) {
    for (const name of names) {
      const address = `${name}:1`
      const send = (to: string, bytes: Uint8Array): void => {
        if (this.down.has(to)) return
        const response = this.nodes.get(to)?.receive({ nodeId: name, address }, bytes, this.nowMs)
        if (response !== undefined)
          this.nodes.get(address)!.receive({ nodeId: to.slice(0, -2), address: to }, response, this.nowMs)
      }
      const seeds = names.filter((other) => other !== name).map((other) => `${other}:1`)
      const admitted = (_: ClusterIdentity, isNew: boolean): void => {
        this.admitted.push(isNew ? `${name} new` : name)
      }
      const clusterId = clusterOf(name)
      this.nodes.set(
        address,
        new MemberAdmission({ nodeId: name, clusterId, placement: placementOf(name), seeds, random, send, admitted }),
      )
    }
  }

  /** Sends a waiting node the welcome of the cluster that `founder` founded. */
  welcome(name: string, founder: string): void {
    const from = { nodeId: founder, address: `${founder}:1` }
    const welcome = admissionCodec.encode({ type: 'welcome', nonce, ...identity, clusterId: clusterOf(founder) })
    this.nodes.get(`${name}:1`)!.receive(from, welcome, this.nowMs)
  }

  tick(nowMs: number): void {
    this.nowMs = nowMs
    for (const node of this.nodes.values()) node.tick(nowMs)
  }

  /** Tells a node to found a cluster. Returns its result, with `late` if it waited for responses. */
  claim(name: string): string {
    let said = ''
    const beganMs = this.nowMs
    this.nodes.get(`${name}:1`)!.claim(beganMs, (error, others) => {
      this.founders = [name, ...others.map(({ nodeId }) => nodeId)]
      said += error?.message ?? 'founded'
    })
    this.tick(beganMs + 2_999)
    if (said === '') said = 'late: '
    this.tick(beganMs + 3_000)
    return said
  }
}

test('MemberAdmission lets one node found a cluster, and blocks other founders while it is silent', () => {
  const waiting = new Waiting('a', 'b', 'c')
  assert.equal(waiting.claim('a'), 'founded')
  assert.match(waiting.claim('b'), /^Cannot found a cluster: another node is founding one/)
  assert.deepEqual(waiting.admitted, [])
  waiting.nodes.delete('a:1')
  waiting.nowMs = 10_000
  assert.match(waiting.claim('b'), /another node is founding one.*with empty directories$/)
})

test('Admission: late responses neither release a newer vote nor count for a newer claim', () => {
  const nodeOf = (name: string, seed: string) => {
    const sent: Uint8Array[] = []
    const admission = new MemberAdmission({
      nodeId: name,
      clusterId: clusterOf(name),
      placement: undefined,
      seeds: [seed],
      random: new SeededRandom(name),
      send: (_, bytes) => sent.push(bytes),
      admitted: () => assert.fail(),
    })
    const receive = (bytes: Uint8Array | undefined) => admission.receive({ nodeId: seed, address: seed }, bytes!, 3000)
    return { admission, sent, receive }
  }
  const [founder, voter] = [nodeOf('a', 'b'), nodeOf('b', 'a')]
  const outcomes: string[] = []
  founder.admission.claim(0, (error) => outcomes.push(error?.code ?? 'founded'))
  const lateVote = voter.receive(founder.sent.at(-1))
  voter.admission.tick(3000)
  voter.receive(founder.receive(voter.sent.at(-1)))
  assert.equal(voter.admission.votedFor?.nodeId, 'a', 'It still counts votes')
  founder.admission.tick(3000)
  const release = founder.receive(voter.sent.at(-1))
  voter.receive(release)
  assert.equal(voter.admission.votedFor?.clusterId, undefined)

  founder.admission.claim(3000, (error) => outcomes.push(error?.code ?? 'founded'))
  founder.receive(lateVote)
  assert.deepEqual(outcomes, ['CONFLICT'])
  founder.receive(voter.receive(founder.sent.at(-1)))
  voter.receive(release)
  assert.deepEqual([outcomes, voter.admission.votedFor?.nodeId], [['CONFLICT', 'founded'], 'a'])
})

test('MemberAdmission requires a majority of the listed nodes to found a cluster', () => {
  const waiting = new Waiting('a', 'b', 'c')
  waiting.down.add('b:1').add('c:1')
  assert.match(waiting.claim('a'), /^late: .*most of the nodes in --join must be running, and b:1, c:1 did not respond/)
  waiting.down.delete('b:1')
  assert.equal(waiting.claim('a'), 'late: founded')
  assert.deepEqual(waiting.founders, ['a', 'b'], 'c joins later')
  assert.equal(new Waiting('alone').claim('alone'), 'founded')
})

test('MemberAdmission gives the founder the other initial members with their names, weights and zones', () => {
  const waiting = new Waiting('a', 'b', 'manual')
  const found: unknown[] = []
  waiting.nodes.get('a:1')!.claim(0, (error, others) => found.push(error, others))
  assert.deepEqual(found, [
    undefined,
    [{ nodeId: 'b', address: 'b:1', name: 'b', weight: 2, site: 'east', zone: 'zone b' }],
  ])
})

test('Admission: a node knows whether it has voted for the cluster that welcomes it', () => {
  const waiting = new Waiting('a', 'b', 'c')
  waiting.down.add('c:1')
  assert.equal(waiting.claim('a'), 'late: founded')
  for (const name of ['b', 'c']) waiting.welcome(name, 'a')
  assert.deepEqual(waiting.admitted, ['b new', 'c'])
  // A restarted node has forgotten its vote. It may have been a member before.
  const restarted = new Waiting('b')
  restarted.welcome('b', 'a')
  assert.deepEqual(restarted.admitted, ['b'])
})

test('Admission: a node that has voted joins no other cluster for a while', () => {
  const waiting = new Waiting('a', 'b', 'c')
  assert.equal(waiting.claim('a'), 'founded')
  waiting.welcome('b', 'other')
  assert.deepEqual(waiting.admitted, [])
  waiting.nowMs = 10_000
  waiting.welcome('b', 'other')
  assert.deepEqual(waiting.admitted, ['b'])
  waiting.welcome('c', 'a')
  assert.deepEqual(waiting.admitted, ['b', 'c'], 'c came late, so it may lack writes of the others')
})

test('Admission: only one of two concurrent founders succeeds', () => {
  for (const names of [
    ['a', 'b'],
    ['a', 'b', 'c'],
  ]) {
    const waiting = new Waiting(...names)
    const said: (string | undefined)[] = []
    // Neither node knows of the other yet.
    waiting.down.add('a:1').add('b:1')
    for (const name of ['a:1', 'b:1']) waiting.nodes.get(name)!.claim(0, (error) => said.push(error?.message))
    waiting.down.clear()
    for (const nowMs of [500, 1_000, 3_000]) waiting.tick(nowMs)
    assert.equal(said.length, 2)
    assert.equal(said.filter((error) => error === undefined).length, 1)
  }
})

test('Admission: a node votes for a listed founder that announces another address than the listed one', () => {
  const waiting = new Waiting('a', 'b')
  const claim = admissionCodec.encode({ type: 'claim', nonce, clusterId: clusterOf('a') })
  const votedFor = (): string | undefined => {
    waiting.nodes.get('b:1')!.receive({ nodeId: 'a', address: '10.0.0.1:1' }, claim, 0)
    return waiting.nodes.get('b:1')!.votedFor?.nodeId
  }
  assert.equal(votedFor(), undefined)
  waiting.down.add('b:1')
  waiting.nodes.get('a:1')!.claim(0, () => {})
  // Now b learns which node responds at the listed address, although that node is counting votes.
  waiting.tick(0)
  assert.equal(votedFor(), 'a')
})

test('Admission: a founder that was paused for too long while it counted votes fails', () => {
  for (const [countedMs, isFounded] of [
    [4_000, true],
    [9_000, false],
  ] as const) {
    const waiting = new Waiting('a', 'b', 'c')
    waiting.down.add('c:1')
    const said: (string | undefined)[] = []
    waiting.nodes.get('a:1')!.claim(0, (error) => said.push(error?.message))
    assert.deepEqual(said, [], 'The founders wait for the third node')
    waiting.tick(countedMs)
    assert.equal(said.length, 1)
    assert.equal(said[0] === undefined, isFounded, said[0])
  }
})

test('Admission: a node whose listed peer is in a cluster joins that one instead of founding', () => {
  const said: (string | undefined)[] = []
  const admitted: ClusterIdentity[] = []
  const admission: MemberAdmission = new MemberAdmission({
    nodeId: 'self',
    clusterId: clusterOf('self'),
    placement: undefined,
    seeds: ['a:1', 'b:1'],
    random,
    send: (address, bytes) => {
      const message = admissionCodec.decode(bytes)!
      const from = { nodeId: address, address }
      if (message.type === 'claim' && address === 'b:1')
        admission.receive(
          from,
          admissionCodec.encode({ type: 'vote', nonce, isGranted: true, placement: undefined }),
          0,
        )
      if (message.type === 'request' && address === 'a:1')
        admission.receive(from, admissionCodec.encode({ type: 'welcome', nonce, ...identity }), 0)
    },
    admitted: (each) => admitted.push(each),
  })
  admission.claim(0, (error) => said.push(error?.message))
  assert.deepEqual(said, ['Cannot found a cluster: a:1 is in cluster 0123456789abcdef already, and this node joins it'])
  assert.equal(admitted.length, 1)
})

test('MemberAdmission queries all seeds repeatedly, and accepts the first welcome with its nonce', () => {
  const requested: string[] = []
  const admitted: ClusterIdentity[] = []
  const admission = new MemberAdmission({
    nodeId: 'self',
    clusterId: clusterOf('self'),
    placement: undefined,
    seeds: ['a:1', 'b:2'],
    random,
    send: (address, bytes) => {
      assert.deepEqual(admissionCodec.decode(bytes), { type: 'request', nonce })
      requested.push(address)
    },
    admitted: (each) => admitted.push(each),
  })
  admission.tick(0)
  admission.tick(100)
  assert.deepEqual(requested, ['a:1', 'b:2'])
  admission.tick(600)
  assert.equal(requested.length, 4)
  const from = { nodeId: 'b', address: 'b:2' }
  admission.receive(from, Uint8Array.of(9), 600)
  admission.receive(from, admissionCodec.encode({ type: 'request', nonce }), 600)
  // An unsolicited welcome: it has another nonce.
  admission.receive(
    from,
    admissionCodec.encode({ type: 'welcome', ...identity, nonce: new Uint8Array(16), clusterId: '00000000000000ee' }),
    600,
  )
  assert.deepEqual(admitted, [])
  admission.receive(from, admissionCodec.encode({ type: 'welcome', nonce, ...identity }), 600)
  admission.receive(
    from,
    admissionCodec.encode({ type: 'welcome', nonce, ...identity, clusterId: '00000000000000ff' }),
    600,
  )
  assert.deepEqual(
    admitted.map(({ clusterId }) => clusterId),
    [identity.clusterId],
  )
  admission.tick(10_000)
  assert.equal(requested.length, 4)
})
