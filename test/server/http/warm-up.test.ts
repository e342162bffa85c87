import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { warmUp } from '../../../src/server/http/warm-up.ts'
import { until } from '../../support/wait.ts'
import { Harness } from './http-harness.ts'

test('The warm-up uses the fast path of a store with users, and its server admits no other process (slow)', async (t) => {
  for (const hasUsers of [false, true]) {
    const sockets: Socket[] = []
    const onSocket = (message: unknown): number => sockets.push((message as { socket: Socket }).socket)
    let handedOver = 0
    const onHandover = (): number => handedOver++
    subscribe('net.client.socket', onSocket)
    subscribe('http.server.request.start', onHandover)
    t.after(() => unsubscribe('net.client.socket', onSocket) && unsubscribe('http.server.request.start', onHandover))
    const harness = new Harness()
    const token = hasUsers ? harness.users.add('root', 'admin').secret : 'none'
    const gets = t.mock.method(harness.router, 'get')
    const puts = t.mock.method(harness.router, 'mutate')
    const { disk } = harness.router.fixture.options
    const changesBefore = disk.changesTotal
    let isOver = false
    const warming = warmUp(harness.options, () => isOver)
    try {
      await until('reads and writes run', () => gets.mock.callCount() > 32 && puts.mock.callCount() > 32)
      assert.equal(handedOver, 0)
      harness.port = sockets[0]!.remotePort!
      // Make space below the limit of connections.
      for (const socket of sockets.slice(1)) socket.destroy()
      for (const headers of [{}, { authorization: `Bearer ${token}` }]) {
        const call = () => harness.call('PUT', '/v1/kv/default/a', { headers, body: 'v' }).catch(() => undefined)
        let status: number | undefined
        await until('the server responds', async () => {
          status = (await call())?.status
          return status !== undefined
        })
        assert.equal(status, 401)
      }
      assert.ok(handedOver > 0)
    } finally {
      isOver = true
      await warming
    }
    assert.equal(disk.changesTotal, changesBefore)
  }
})
