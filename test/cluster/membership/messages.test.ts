import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memberStates } from '../../../src/cluster/membership/member-state.ts'
import {
  decodeMessage,
  encodeMessage,
  headBytesMax,
  type MembershipMessage,
  updateBytes,
} from '../../../src/cluster/membership/messages.ts'
import { ClusterLimits } from '../../../src/config.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'

const idOf = fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }).map((id) => id.toString(16).padStart(16, '0'))
const addressOf = fc.string({ maxLength: 60, unit: 'grapheme' }).filter((text) => Buffer.byteLength(text) <= 255)
const u32Of = fc.integer({ min: 0, max: 0xffff_ffff })
const plain = { noNullPrototype: true } as const
const updateOf = fc.record(
  {
    nodeId: idOf,
    state: fc.constantFrom(...memberStates),
    incarnation: u32Of,
    from: idOf,
    address: addressOf,
  },
  plain,
)
const common = { sender: idOf, updates: fc.array(updateOf, { maxLength: 4 }) }
const messageOf: fc.Arbitrary<MembershipMessage> = fc.oneof(
  fc.record({ type: fc.constant('ping' as const), sequence: u32Of, target: idOf, ...common }, plain),
  fc.record(
    {
      type: fc.constant('pingRequest' as const),
      sequence: u32Of,
      target: idOf,
      address: addressOf,
      ...common,
    },
    plain,
  ),
  fc.record({ type: fc.constantFrom('ack' as const, 'nack' as const), sequence: u32Of, ...common }, plain),
  fc.record({ type: fc.constant('gossip' as const), ...common }, plain),
  fc.record({ type: fc.constant('pull' as const), digest: idOf, ...common }, plain),
  fc.record({ type: fc.constant('state' as const), wantsResponse: fc.boolean(), ...common }, plain),
)

test('Membership messages: encoding round-trips and stays within the calculated size', () => {
  const property = fc.property(messageOf, (message) => {
    const bytes = encodeMessage(message)
    assert.deepEqual(decodeMessage(bytes), message)
    assert.ok(bytes.length <= headBytesMax + message.updates.reduce((sum, update) => sum + updateBytes(update), 0))
  })
  fc.assert(property, { numRuns: Math.ceil(500 * scale) })
})

test('Membership messages: the calculated sizes are those of the largest head and update', () => {
  const [id, address, most] = ['f'.repeat(16), 'a'.repeat(ClusterLimits.memberAddressBytesMax), 0xffff_ffff]
  const update = { nodeId: id, state: 'suspect', incarnation: most, from: id, address } as const
  const updates = new Array(100).fill(update)
  const bytes = encodeMessage({ type: 'pingRequest', sender: id, sequence: most, target: id, address, updates })
  assert.equal(bytes.length, headBytesMax + updates.length * updateBytes(update))
})

test('Membership messages: decoding never throws, and truncated messages are refused', () => {
  const property = fc.property(messageOf, fc.uint8Array({ maxLength: 200 }), fc.nat(), (message, noise, at) => {
    decodeMessage(noise)
    const bytes = encodeMessage(message)
    const end = at % bytes.length
    assert.equal(decodeMessage(bytes.subarray(0, end)), undefined)
    decodeMessage(bytes.with(end, bytes[end]! ^ (1 << (at % 8))))
    assert.equal(decodeMessage(new Uint8Array([...bytes, 0])), undefined)
  })
  fc.assert(property, { numRuns: Math.ceil(500 * scale) })
})
