/** Runs the program without the facilities of Linux that it uses where they exist. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { lacksWrapper, withTmpfs } from '../../support/facilities.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, runProcess } from '../../support/test-process.ts'
import { pathOf, redisFlags, ServerProcess } from '../server-process.ts'

const wrapper = existsSync('/proc/self') ? withTmpfs('/proc', 'ro') : []
const skip = wrapper.length > 0 && lacksWrapper(wrapper)

test('A server and its commands work without /proc, shared ports and short paths (slow)', { skip }, async (t) => {
  // Neither the data directory nor the temporary directory fits the address of a Unix socket.
  const long = join(temporaryDirectory(t), 'x'.repeat(110))
  mkdirSync(long)
  const directory = join(long, 'data')
  const env = { TMPDIR: long, NODE_OPTIONS: `--import=${import.meta.resolve('./unshared-ports.ts')}` }
  const flags = ['--shards', '2', ...redisFlags]
  await using server = await ServerProcess.start(directory, { wrapper, env, flags })
  const run = async (...words: string[]): Promise<string> => {
    const command = [...wrapper, process.execPath, program, ...words, '--data-dir', directory]
    const { code, stdout, stderr } = await runProcess(command, { env: { TMPDIR: long } })
    assert.equal(code, 0, stdout + stderr)
    return stdout
  }

  assert.equal((await server.request('PUT', pathOf('key'), 'value')).status, 204)
  assert.equal(await run('get', 'key'), 'value')
  assert.match(String((await server.request('GET', '/metrics')).body), /^process_resident_memory_bytes\S* \d+$/m)
  using redis = await RespClient.connect(server.redisPort)
  assert.match(String(await redis.call('INFO', 'memory')), /^used_memory:\d+/m)
  const { code, stderr } = await server.stop()
  assert.equal(code, 0, stderr)
  assert.match(stderr, /SO_REUSEPORT is not supported here/)
  assert.match(await run('doctor', '--http', '127.0.0.1:0', '--memory', '288mb'), /limit not known on this system/)
})
