import assert from 'node:assert/strict'
import { chmodSync, mkdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { test } from 'node:test'
import { writePeerPorts } from '../../../src/cli/node/dev-ports.ts'
import { examine, type Verdict } from '../../../src/cli/node/doctor-command.ts'
import { runCommandLine } from '../../../src/cli/program.ts'
import { supportedVersions } from '../../../src/cluster/cluster-version.ts'
import { acquireDirectoryLock } from '../../../src/node/data-directory/directory-lock.ts'
import { NodeRecord } from '../../../src/node/data-directory/node-record.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { ServerProcess } from '../../process/server-process.ts'
import { createCertificate } from '../../support/certificates.ts'
import { putVersion } from '../../support/directory-version.ts'
import { listen } from '../../support/listen.ts'
import { fakeMachine } from '../../support/machine.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { FakeTerminal } from '../fake-terminal.ts'

const folder = temporaryDirectory()

const settings = { http: { host: '127.0.0.1', port: 0 }, memory: 64 * 1024 ** 2, shards: 1 }

/** Creates the parts of a server's data directory that doctor examines. */
async function makeDirectory(name: string, version = supportedVersions.newest): Promise<string> {
  const path = join(folder, name)
  mkdirSync(path, { mode: 0o755 })
  const catalog = await HostCatalog.open(join(path, 'catalog'))
  await putVersion(catalog, { active: version, prepared: version })
  await new NodeRecord(catalog).putIdentity({ nodeId: 'n1', clusterId: 'c', clusterKey: '' })
  await catalog.close()
  mkdirSync(join(path, 'log', '1', '0'), { recursive: true })
  writeFileSync(join(path, 'log', '1', '0', 'segment'), 'x'.repeat(1024))
  return path
}

const verdictOf = (verdicts: readonly Verdict[], check: string): Verdict => {
  const verdict = verdicts.find((each) => each.check === check)
  assert.ok(verdict !== undefined, check)
  return verdict
}

test('doctor finds no problem in a healthy or a new directory', async () => {
  const verdicts = await examine({ ...settings, dataDir: await makeDirectory('well') }, undefined)
  for (const { check, state, detail } of verdicts) assert.notEqual(state, 'bad', `${check}: ${detail}`)
  assert.match(verdictOf(verdicts, 'content').detail, /catalog and 1 log files \(1\.0 KiB\)/)
  const fresh = await examine({ ...settings, dataDir: join(folder, 'not', 'yet') }, undefined)
  assert.match(verdictOf(fresh, 'data directory').detail, /does not exist yet/)
  assert.equal(verdictOf(fresh, 'content').state, 'ok')
})

test('doctor refuses a memory budget that is too small for the shards, as start does', async () => {
  const memory = verdictOf(await examine({ ...settings, shards: 2, dataDir: folder }, undefined), 'memory')
  assert.equal(memory.state, 'bad')
  assert.match(memory.detail, /at least --memory 128mb/)
})

test('doctor plans more memory for a member than for a single node', async () => {
  const single = { ...settings, memory: 2 ** 27, dataDir: folder }
  const plannedMiB = async (more: object): Promise<number> =>
    Number(/up to ([\d.]+) MiB/.exec(verdictOf(await examine({ ...single, ...more }, undefined), 'memory').detail)![1])
  assert.ok((await plannedMiB({ peer: { host: '127.0.0.1', port: 0 } })) > 1.1 * (await plannedMiB({})))
})

test('doctor shows the shards that start would choose, and warns if a member has no core for replication', async (t) => {
  fakeMachine(t, { cores: 16, groups: '0::/', files: { 'cpu.max': '200000 100000' } })
  const threadsOf = async (more: object): Promise<string> => {
    const verdicts = await examine({ ...settings, memory: 2 ** 28, dataDir: folder, ...more }, undefined)
    const { state, detail } = verdictOf(verdicts, 'threads')
    return `${state}: ${detail}`
  }
  const peer = { host: '127.0.0.1', port: 0 }
  assert.equal(await threadsOf({ shards: 0 }), 'ok: 2 shards, 2 cores')
  assert.equal(await threadsOf({ shards: 0, peer }), 'ok: 1 shard, 2 cores')
  assert.equal(await threadsOf({ shards: 2, peer }), 'warning: 2 shards, 2 cores')
})

test('doctor checks TLS for clients as start does, and warns of a certificate that expires soon', async () => {
  const stateOf = async (more: object): Promise<string> =>
    verdictOf(await examine({ ...settings, dataDir: folder, ...more }, undefined), 'client tls').state
  const http = { host: '0.0.0.0', port: 0 }
  const tls = await createCertificate(join(folder, 'certs'), 'good')
  const expiring = await createCertificate(join(folder, 'certs'), 'expiring', '--days', '3')
  assert.equal(await stateOf({ http, tls }), 'ok')
  assert.equal(await stateOf({ http }), 'bad')
  assert.equal(await stateOf({ http, insecure: true }), 'warning')
  assert.equal(await stateOf({ tls: expiring }), 'warning')
  assert.equal(await stateOf({ tls: { ...tls, key: expiring.key } }), 'bad')
})

test('doctor recognizes a directory with several nodes and suggests one of them', async () => {
  const nodes = join(folder, 'nodes')
  for (const name of ['n1', 'n2', 'n3']) mkdirSync(join(nodes, name), { recursive: true })
  writePeerPorts(nodes, [1, 2, 3])
  const content = verdictOf(await examine({ ...settings, dataDir: nodes }, undefined), 'content')
  assert.deepEqual([content.state, content.detail], ['ok', 'the data of 3 nodes, created by npm start'])
  assert.match(content.advice!, /--data-dir .*n1$/)
})

test('doctor reports a data directory that is a file, has foreign content or is incomplete', async () => {
  const file = join(folder, 'file')
  writeFileSync(file, '')
  assert.equal(verdictOf(await examine({ ...settings, dataDir: file }, undefined), 'data directory').state, 'bad')
  const foreign = join(folder, 'foreign')
  mkdirSync(foreign)
  writeFileSync(join(foreign, 'photo.jpg'), '')
  const content = verdictOf(await examine({ ...settings, dataDir: foreign }, undefined), 'content')
  assert.deepEqual([content.state, content.detail], ['bad', 'not empty, and without a catalog (photo.jpg)'])
  const open = await makeDirectory('open')
  chmodSync(open, 0o777)
  assert.equal(verdictOf(await examine({ ...settings, dataDir: open }, undefined), 'data directory').state, 'warning')
  const logless = join(folder, 'logless')
  mkdirSync(join(logless, 'catalog'), { recursive: true })
  assert.match(
    verdictOf(await examine({ ...settings, dataDir: logless }, undefined), 'format').detail,
    /data\.mdb": it is missing; restore a backup/,
  )
})

test('doctor reports an unsupported format and a damaged catalog', async () => {
  const dataDir = await makeDirectory('later', supportedVersions.newest + 1)
  const later = verdictOf(await examine({ ...settings, dataDir }, () => assert.fail('it cannot be read')), 'format')
  assert.equal(later.state, 'bad')
  assert.ok(later.detail.includes(`has cluster version ${supportedVersions.newest + 1}`), later.detail)
  writeFileSync(join(dataDir, 'catalog', 'data.mdb'), 'x'.repeat(8192))
  const damaged = verdictOf(await examine({ ...settings, dataDir }, undefined), 'format')
  assert.equal(damaged.state, 'bad')
  assert.match(damaged.detail, /catalog/i)
})

test('doctor names the process that holds the directory', async () => {
  const dataDir = await makeDirectory('held')
  const lock = await acquireDirectoryLock(dataDir)
  let polled = 0
  const deepCheck = async () => {
    polled++
    return []
  }
  const held = verdictOf(await examine({ ...settings, dataDir }, deepCheck), 'lock')
  assert.deepEqual([held.state, held.detail], ['warning', `held by process ${process.pid}`])
  assert.equal(polled, 0, 'doctor does not read a directory that is in use')
  await lock.release()
  assert.equal(verdictOf(await examine({ ...settings, dataDir }, deepCheck), 'lock').detail, 'free')
  assert.equal(polled, 1)
})

test('doctor reports the findings of the deep check, and its failure', async () => {
  const dataDir = await makeDirectory('deep')
  const found: Verdict = { check: 'log', state: 'bad', detail: 'damaged' }
  assert.deepEqual((await examine({ ...settings, dataDir }, async () => [found])).at(-1), found)
  const failed = await examine({ ...settings, dataDir }, () => Promise.reject(new Error('unreadable')))
  assert.deepEqual(failed.at(-1), { check: 'log', state: 'bad', detail: 'unreadable' })
})

test('doctor finds an address in use, too little memory and too many threads', async () => {
  const listener = createServer((socket) => socket.resume().end())
  const port = await listen(listener)
  const dataDir = await makeDirectory('crowded')
  const verdicts = await examine({ dataDir, http: { host: '127.0.0.1', port }, memory: 2 ** 50, shards: 64 }, undefined)
  assert.equal(verdictOf(verdicts, 'http address').detail, `127.0.0.1:${port} is in use`)
  assert.equal(verdictOf(verdicts, 'memory').state, 'bad')
  await new Promise((resolve) => listener.close(resolve))
  const elsewhere = await examine({ ...settings, dataDir, http: { host: '203.0.113.1', port: 1 } }, undefined)
  assert.equal(verdictOf(elsewhere, 'http address').state, 'bad')
})

test('doctor checks the Redis address like the HTTP address', async () => {
  await using listener = createServer()
  const port = await listen(listener)
  const examined = { ...settings, dataDir: join(folder, 'redis') }
  const taken = verdictOf(
    await examine({ ...examined, redis: { host: '127.0.0.1', port } }, undefined),
    'redis address',
  )
  assert.deepEqual([taken.state, taken.detail], ['warning', `127.0.0.1:${port} is in use`])
  assert.match(taken.advice!, /choose another --redis/)
  const exposed = { ...examined, redis: { host: '0.0.0.0', port: 0 } }
  assert.equal(verdictOf(await examine(exposed, undefined), 'client tls').state, 'bad')
  assert.equal(verdictOf(await examine({ ...exposed, insecure: true }, undefined), 'client tls').state, 'warning')
})

test('doctor prints a table or JSON, and exits with 1 if it finds a problem', async () => {
  const run = async (dataDir: string, ...words: string[]) => {
    const terminal = new FakeTerminal()
    const machinery = { startServer: () => assert.fail('The command must not start a server') }
    const code = await runCommandLine(
      ['doctor', '--data-dir', dataDir, '--http', '127.0.0.1:0', '--memory', '64mb', ...words],
      terminal,
      machinery,
    )
    return { code, output: terminal.output, errors: terminal.errorText }
  }
  const well = await run(await makeDirectory('printed'))
  assert.deepEqual([well.code, well.errors], [0, ''])
  assert.match(well.output, /^ok {7}data directory /)
  const file = join(folder, 'printed-file')
  writeFileSync(file, '')
  const ill = await run(file, '-o', 'json')
  const { ok, verdicts } = JSON.parse(ill.output)
  assert.deepEqual([ill.code, ok], [1, false])
  assert.equal(verdictOf(verdicts, 'data directory').state, 'bad')
})

test('doctor has no warning about the lock and the address of a running node (slow)', async () => {
  const dataDir = join(folder, 'running')
  await using server = await ServerProcess.start(dataDir, { flags: ['--shards', '1', '--memory', '96mb'] })
  const { port, nodeId, pid } = server.ready
  const verdicts = await examine({ ...settings, dataDir, http: { host: '127.0.0.1', port } }, undefined)
  for (const check of ['lock', 'http address', 'memory', 'tables']) assert.equal(verdictOf(verdicts, check).state, 'ok')
  assert.equal(verdictOf(verdicts, 'lock').detail, `held by a running node, process ${pid}`)
  assert.equal(verdictOf(verdicts, 'http address').detail, `127.0.0.1:${port} is served by node ${nodeId}`)
})

test('A configuration file may have a byte order mark and Windows line ends, in UTF-8 or UTF-16', async () => {
  for (const encoding of ['utf8', 'utf16le'] as const) {
    const [path, dataDir] = [join(folder, `${encoding}.json`), join(folder, encoding)]
    writeFileSync(path, `\ufeff{\r\n"dataDir": ${JSON.stringify(dataDir)}, "http": "127.0.0.1:0"\r\n}\r\n`, encoding)
    const terminal = new FakeTerminal()
    await runCommandLine(['doctor', '--config', path], terminal, { startServer: () => assert.fail('No server') })
    assert.ok(terminal.output.includes(`${dataDir} does not exist yet`), encoding)
  }
})
