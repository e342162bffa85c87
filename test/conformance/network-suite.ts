/** Conformance tests of the `Network` interface in env.ts. Every implementation must pass them. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Network } from '../../src/env.ts'

export type NodeUnderTest = {
  readonly address: string
  /** The network interface of the node, while it is up. */
  readonly network: Network
  /** Returns the messages received since the last call, with the address of their sender. */
  readonly take: () => readonly { readonly from: string; readonly bytes: Uint8Array }[]
}

export type NetworkUnderTest = {
  /** Three nodes that are up, on a network without faults. */
  readonly nodes: readonly [NodeUnderTest, NodeUnderTest, NodeUnderTest]
  /** Waits until `holds` returns true. Fails if that takes too long. */
  readonly until: (what: string, holds: () => boolean) => Promise<void>
  /** Stops a node. `bringUp` starts it again under the same address. */
  readonly takeDown: (node: number) => Promise<void>
  readonly bringUp: (node: number) => Promise<void>
  /** More bytes than any queue accepts. */
  readonly tooManyBytes: number
}

function messageOf(number: number, length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  for (let index = 0; index < length; index++) bytes[index] = number * 31 + index * 7 + (index >> 8)
  new DataView(bytes.buffer).setUint32(0, number, true)
  return bytes
}

/** Returns the number of a message, after checking that its bytes are intact. */
function numberOf(bytes: Uint8Array): number {
  assert.ok(bytes.length >= 4, 'The message begins with its number')
  const number = new DataView(bytes.buffer, bytes.byteOffset).getUint32(0, true)
  assert.equal(Buffer.compare(bytes, messageOf(number, bytes.length)), 0, `Message ${number} arrives unchanged`)
  return number
}

/** Runs the suite with networks from `makeNetwork`. Test names start with `name`. */
export function networkSuite(name: string, makeNetwork: (t: TestContext) => Promise<NetworkUnderTest>): void {
  test(`${name}: messages of all lengths arrive once, whole, with their sender`, async (t) => {
    const { nodes, until } = await makeNetwork(t)
    const [a, b, c] = nodes
    const lengths = [4, 5, 100, 1400, 4096, 65_535, 65_536, 262_144, 300_000, 1_500_000]
    const sent = lengths.map((length, number) => messageOf(number, length))
    for (const bytes of sent) {
      assert.ok(a.network.send(b.address, bytes, 'bulk'))
      // The sender may reuse its buffer after the call.
      const copy = bytes.slice()
      bytes.fill(0)
      assert.ok(c.network.send(b.address, copy, 'bulk'))
    }
    const came: Record<string, { number: number; length: number }[]> = { [a.address]: [], [c.address]: [] }
    await until('all messages have come', () => {
      for (const { from, bytes } of b.take()) came[from]!.push({ number: numberOf(bytes), length: bytes.length })
      return came[a.address]!.length >= lengths.length && came[c.address]!.length >= lengths.length
    })
    const expected = lengths.map((length, number) => ({ number, length }))
    const byNumber = (of: string) => came[of]!.sort((one, other) => one.number - other.number)
    assert.deepEqual(byNumber(a.address), expected)
    assert.deepEqual(byNumber(c.address), expected)
    assert.deepEqual([a.take().length, c.take().length], [0, 0])
  })

  test(`${name}: thousands of messages both ways arrive once`, async (t) => {
    const { nodes, until } = await makeNetwork(t)
    const [a, b] = nodes
    const seen = [new Set<number>(), new Set<number>()]
    const takeAll = (): void => {
      for (const [index, node] of [a, b].entries()) {
        for (const { bytes } of node.take()) {
          const number = numberOf(bytes)
          assert.ok(!seen[index]!.has(number), `Message ${number} arrives once`)
          seen[index]!.add(number)
        }
      }
    }
    for (let number = 0; number < 5000; number++) {
      assert.ok(a.network.send(b.address, messageOf(number, 4 + (number % 200)), 'bulk'))
      assert.ok(b.network.send(a.address, messageOf(number, 4 + (number % 100)), 'bulk'))
    }
    await until('all messages have come', () => {
      takeAll()
      return seen.every(({ size }) => size === 5000)
    })
  })

  test(`${name}: probes arrive whole, sooner or later`, async (t) => {
    const { nodes, until } = await makeNetwork(t)
    const [a, b] = nodes
    const seen = new Set<number>()
    let number = 0
    await until('probes of all lengths have come', () => {
      for (const length of [4, 700, 1400]) a.network.send(b.address, messageOf(number++, length), 'probe')
      for (const { from, bytes } of b.take()) {
        assert.equal(from, a.address)
        numberOf(bytes)
        seen.add(bytes.length)
      }
      return seen.size === 3
    })
  })

  test(`${name}: a full queue refuses, and what it took arrives`, async (t) => {
    const { nodes, until, tooManyBytes } = await makeNetwork(t)
    const [a, b] = nodes
    const taken: number[] = []
    const length = 100_000
    let number = 0
    for (; number * length < tooManyBytes; number++) {
      if (a.network.send(b.address, messageOf(number, length), 'bulk')) taken.push(number)
    }
    assert.ok(taken.length > 0 && taken.length < number, `${taken.length} of ${number} were taken`)
    const came: number[] = []
    await until('what was taken has come', () => {
      came.push(...b.take().map(({ bytes }) => numberOf(bytes)))
      return came.length >= taken.length
    })
    assert.deepEqual(
      came.sort((one, other) => one - other),
      taken,
    )
    assert.ok(a.network.send(b.address, messageOf(number, length), 'bulk'), 'There is space again')
  })

  test(`${name}: a node that was down is reached again, and nothing comes twice`, async (t) => {
    const { nodes, until, takeDown, bringUp } = await makeNetwork(t)
    const [a, b, c] = nodes
    let number = 0
    const seen = new Set<number>()
    const takeAll = (): number => {
      const came = b.take().map(({ bytes }) => numberOf(bytes))
      for (const one of came) {
        assert.ok(!seen.has(one), `Message ${one} arrives once`)
        seen.add(one)
      }
      return came.length
    }
    const reach = (what: string): Promise<void> =>
      until(what, () => {
        a.network.send(b.address, messageOf(number++, 200), 'bulk')
        return takeAll() > 0
      })
    await reach('the node is reached')
    await takeDown(1)
    for (let message = 0; message < 100; message++) a.network.send(b.address, messageOf(number++, 200), 'bulk')
    // Connections to other nodes are not affected.
    a.network.send(c.address, messageOf(0, 50), 'bulk')
    await until('another node is reached', () => c.take().length > 0)
    takeAll()
    await bringUp(1)
    await reach('the node is reached again')
    await takeDown(0)
    await bringUp(0)
    await reach('the node is reached from one that was down')
  })

  test(`${name}: what has no place to go is lost without harm`, async (t) => {
    const { nodes, until } = await makeNetwork(t)
    const [a, b] = nodes
    for (const address of ['127.0.0.1:1', 'nobody', '', 'a:b:c', 'x'.repeat(300)]) {
      for (const priority of ['bulk', 'probe'] as const) a.network.send(address, messageOf(1, 20), priority)
    }
    a.network.send(b.address, messageOf(2, 20), 'bulk')
    await until('others are reached', () => b.take().length > 0)
  })
}
