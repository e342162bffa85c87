import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { backupNumbers, fileOf } from '../../../src/cli/backup/backup-directory.ts'
import { readHeaderOf, readManifest } from '../../../src/cli/backup/backup-reader.ts'
import { BackupWriter } from '../../../src/cli/backup/backup-writer.ts'
import { openFileSink } from '../../../src/cli/data/exporter.ts'
import { restoreMarkBucket } from '../../../src/model/restore-mark.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { ServerProcess } from '../../process/server-process.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { succeed, sunwise } from '../run-command.ts'
import { startJob } from './backup-job.ts'
import { partsOf } from './backup-parts.ts'
import { startMember } from './fake-member.ts'

const refusal = /a restore is running or was interrupted.*run "sunwise (.*)"/

test('A store with an unfinished restore refuses backups and exports, also after a restart (slow)', async (t) => {
  await using job = await startJob(t)
  const root = temporaryDirectory(t)
  const piped = new FakeTerminal()
  await succeed('backup create -', '', job.env, piped)
  const half = Buffer.concat(partsOf(piped.outputBytes).slice(0, 5))
  const start = () => ServerProcess.start(join(root, 'data'), { flags: ['--shards', '1'] })
  const envOf = ({ ready }: ServerProcess) => ({
    SUNWISE_ENDPOINT: `http://127.0.0.1:${ready.port}`,
    SUNWISE_TIMEOUT: '30s',
  })
  {
    await using first = await start()
    assert.match((await sunwise('backup restore -', half, envOf(first))).errors, /backups and exports are refused/)
  }
  await using server = await start()
  const env = envOf(server)
  const copies = [`backup create ${root}/backups`, 'backup create -', `export ${root}/all --bucket default`]
  for (const line of copies) assert.match((await sunwise(line, '', env)).errors, refusal)
  assert.deepEqual(readdirSync(root), ['data'])
  const status = await sunwise('status', '', env)
  assert.deepEqual([status.code > 0, /a restore is running or was interrupted/i.test(status.output)], [true, true])
  // The command of an earlier release asks for the rows at once.
  const scan = await fetch(`${env.SUNWISE_ENDPOINT}/v1/rows/default`)
  assert.match(((await scan.json()) as { detail: string }).detail, refusal)

  await succeed(refusal.exec((await sunwise(copies[0]!, '', env)).errors)![1]!, '', env)
  await succeed(copies[0]!, '', env)
  await sunwise('backup restore - --overwrite', half, env)
  await succeed('backup restore - --overwrite', piped.outputBytes, env)
  for (const line of copies) await succeed(line, '', env)
})

test('The advice after an interruption names the backup, because a later one may arrive (slow)', async (t) => {
  await using job = await startJob(t)
  await using target = await startMember(0)
  for (let count = 0; count < 2; count++) await job.create()
  target.onData = ({ method }, response) => method === 'POST' && Boolean(FakeServer.problem(response, 'STORE_FULL'))
  const { errors } = await sunwise(`backup restore ${job.directory}`, '', target.env)
  assert.match(errors, /run it again with --overwrite --number 2\n/)
  // This server does not know the mark, like a node of an earlier release.
  assert.match((await sunwise('export - --bucket default', '', target.env)).errors, refusal)
})

test('A restore that reaches its end is finished, even if keys were refused (slow)', async (t) => {
  await using job = await startJob(t)
  await using target = await startMember(0)
  job.values.set('siblings', [...job.values.get('k0')!, ...job.values.get('k1')!])
  await job.create()
  assert.match((await sunwise(`backup restore ${job.directory}`, '', target.env)).errors, /1 more FAILED/)
  await succeed('backup create -', '', target.env)
})

test('backup export never prints nothing, and ends a failed output with a line that import refuses (slow)', async (t) => {
  await using job = await startJob(t)
  await using target = await startMember(0)
  const [whole, cut] = [new FakeTerminal(), join(temporaryDirectory(t), 'cut')]
  await succeed('backup create -', '', job.env, whole)
  writeFileSync(cut, whole.outputBytes.subarray(0, 30_000))
  for (const path of [cut, join(job.directory, 'missing')]) {
    const { code, output } = await sunwise(`backup export ${path} default`)
    assert.notEqual(code, 0)
    assert.match(output, /^\{"problem":\{.*\}\}\n$(?!.)/m)
    assert.match((await sunwise('import - --overwrite', output, target.env)).errors, /the export has failed/)
  }
  job.values.clear()
  await job.create()
  assert.equal((await succeed(`backup export ${job.directory} default`)).output, '\n')
})

test('A backup that an earlier release has made of half a store is named, and --keep does not count it (slow)', async (t) => {
  await using job = await startJob(t)
  await job.create()
  const header = { createdMs: Date.now(), storeId: (await readHeaderOf(fileOf(job.directory, 1))).storeId }
  const [whole] = (await readManifest(fileOf(job.directory, 1))).buckets
  const mark = { ...whole!, settings: { ...whole!.settings, name: restoreMarkBucket }, records: 0, bytes: 0 }
  mkdirSync(dirname(fileOf(job.directory, 2)))
  const writer = await BackupWriter.begin(await openFileSink(fileOf(job.directory, 2)), {
    ...header,
    replicationFactor: 3,
    hasUsers: false,
    buckets: [mark.settings],
  })
  await (await writer.beginBucket(mark.settings)).complete()
  await writer.end({ buckets: [{ ...mark, largestValueBytes: 0 }], users: [], tokens: [] })

  const listed = await sunwise(`backup list ${job.directory}`)
  assert.deepEqual([listed.code, /^2 .*unfinished restore/m.test(listed.output)], [1, true])
  assert.match((await sunwise(`backup verify ${job.directory}`)).errors, /warning: .*unfinished restore/)
  await succeed(`backup create ${job.directory} --keep 2`, '', job.env)
  assert.deepEqual(backupNumbers(job.directory), [1, 2, 3])
})
