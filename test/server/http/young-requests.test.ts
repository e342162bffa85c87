/**
 * A request must leave nothing in memory that outlives its response. Otherwise a busy server spends
 * its time moving dead objects.
 */
import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { test } from 'node:test'
import { GCProfiler, type GCProfilerResult, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { Harness } from './http-harness.ts'

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

/** Returns the bytes that minor collections moved to the old generation during `act`. */
async function grownOld(act: () => Promise<void>): Promise<number> {
  const profiler = new GCProfiler()
  profiler.start()
  await act()
  const oldBytes = ({ heapSpaceStatistics }: GCProfilerResult['statistics'][number]['afterGC']): number =>
    heapSpaceStatistics.find(({ spaceName }) => spaceName === 'old_space')!.spaceUsedSize
  const minor = profiler.stop()!.statistics.filter(({ gcType }) => gcType === 'Scavenge')
  return minor.reduce((sum, { beforeGC, afterGC }) => sum + oldBytes(afterGC) - oldBytes(beforeGC), 0)
}

/** Sends a request `times` times over several connections. Each waits for the previous response. */
async function repeat(port: number, request: string, times: number): Promise<void> {
  const connections = 16
  await Promise.all(
    Array.from({ length: connections }, async () => {
      const socket = connect(port, '127.0.0.1')
      let left = times / connections
      await new Promise<void>((resolve, reject) => {
        socket.on('error', reject)
        socket.on('data', () => (--left > 0 ? socket.write(request) : resolve()))
        socket.write(request)
      })
      socket.destroy()
    }),
  )
}

test('Requests leave almost nothing in the old generation of the heap (slow)', async () => {
  await using harness = await Harness.start()
  const put = 'PUT /v1/kv/default/key HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\n\r\nvalue'
  await repeat(harness.port, 'GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n', 1600)
  await repeat(harness.port, put, 1600)
  for (let times = 0; times < 3; times++) collect()
  const requests = 8_000
  const grown = (await grownOld(() => repeat(harness.port, put, requests))) / requests
  assert.ok(grown < 300, `${Math.round(grown)} bytes per request reached the old generation`)
})
