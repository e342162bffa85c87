/** The probes count what a process has allocated, in all its threads. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { Probes } from '../../native-free-bench/systems/probes.ts'

const [count, arrayBytes, bufferBytes] = [50_000, 8000, 2000]

/** The main thread and a worker without its flags each allocate when a line arrives. */
const program = `
  function allocate() {
    for (let left = ${count}; left > 0; left--) globalThis.last = [new Array(${arrayBytes / 8}), new ArrayBuffer(${bufferBytes})]
  }
  const source = \`import { parentPort } from 'node:worker_threads'
    parentPort.on('message', () => parentPort.postMessage((\${allocate})())).postMessage(0)\`
  const { Worker } = require('node:worker_threads')
  const worker = new Worker(new URL('data:text/javascript,' + encodeURIComponent(source)), { execArgv: [], env: {} })
  worker.on('message', () => console.log('done'))
  process.stdin.on('data', () => worker.postMessage(allocate()))
`

test('Probes count the heap and the buffers of all threads, also after they were collected (slow)', async (t) => {
  const probes = await Probes.listen()
  const child = spawn(process.execPath, ['-e', program], {
    env: probes.environment,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  t.after(() => {
    probes.close()
    child.kill()
  })
  await once(child.stdout, 'data')
  while ((await probes.call('allocated').catch(() => [])).length < 2) await new Promise(setImmediate)
  child.stdin.write('\n')
  await once(child.stdout, 'data')
  const { heap, buffers } = await probes.allocated()
  const [heapShare, bufferShare] = [heap / (2 * count * arrayBytes), buffers / (2 * count * bufferBytes)]
  // The heap also has the objects' headers, and the unused end of each page.
  assert.ok(heapShare >= 1 && heapShare < 1.1, `heap: ${heapShare}`)
  assert.ok(Math.abs(bufferShare - 1) < 0.01, `buffers: ${bufferShare}`)
  assert.ok((await probes.allocated()).heap < heap / 100, 'each call starts a new count')
})
