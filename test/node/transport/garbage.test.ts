/** Each new buffer brings the next major collection nearer, so steady traffic must allocate none. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { test } from 'node:test'
import { ByteBudget } from '../../../src/base/memory/byte-budget.ts'
import { Channel, dataBodyStart, PeerNetwork } from '../../../src/cluster/replica/peer-network.ts'
import { PeerLimits } from '../../../src/config.ts'
import { FrameDecoder, type TakeFrame } from '../../../src/node/transport/frame.ts'
import { MessageReader } from '../../../src/node/transport/message-reader.ts'
import { SendQueue } from '../../../src/node/transport/send-queue.ts'

for (const bytes of [100_000, 1_000_000]) {
  test(`messages of ${bytes} bytes reuse their buffers from the sender to the receiver`, () => {
    const buffers = new Set<ArrayBufferLike>()
    const seen = (view: Uint8Array): Uint8Array => {
      buffers.add(view.buffer)
      return view
    }
    const budget = new ByteBudget(Number.POSITIVE_INFINITY)
    const queue = new SendQueue({ ...PeerLimits, queueBytesMax: 2 * bytes }, budget)
    const decoder = new FrameDecoder(PeerLimits.frameBytesMax, budget)
    const reader = new MessageReader(PeerLimits.messageBytesMax, budget)
    const network = new PeerNetwork({
      network: { send: (_address, message) => queue.push(seen(message)) },
      progress: () => ({ run: 1, position: 1 }),
      announcedAddressOf: () => undefined,
    })
    const body = randomBytes(bytes)
    let intact = 0
    const take: TakeFrame = (_type, frame, start, end) =>
      reader.read(seen(frame), start, end, (message) => {
        if (body.equals(seen(message).subarray(dataBodyStart))) intact++
      })

    const messages = 20
    for (let count = 0; count < messages; count++) {
      body[count]!++
      network.sendTo('peer', Channel.data, body, 'bulk')
      while (!queue.isEmpty) {
        const frame = seen(queue.take(0)!)
        for (const chunk of [frame.subarray(0, 1000), frame.subarray(1000)]) decoder.push(chunk, take)
        queue.written()
      }
    }
    assert.equal(intact, messages)
    assert.ok(buffers.size < messages, `${buffers.size} buffers`)
  })
}
