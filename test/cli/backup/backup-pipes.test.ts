/** `sunwise backup` with `-`. backup-format.test.ts has all kinds of damage. */

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { FrameKind } from '../../../src/cli/backup/backup-format.ts'
import { isLaterPage, respondWithRows } from '../../client/fake-scan.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { rowsOfKeys } from '../../support/rows.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { program, runProcess, TestProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { succeed, sunwise } from '../run-command.ts'
import { partsOf } from './backup-parts.ts'
import { settings, startMember } from './fake-member.ts'

type Member = Awaited<ReturnType<typeof startMember>>

function addBucket(member: Member, name: string, keys: number, value = Buffer.from('v')): void {
  const values = [{ value, contentType: 'a/b', etag: '1' }]
  member.buckets.set(name, new Map(Array.from({ length: keys }, (_, index) => [`k${index}`, values])))
}

async function streamOf(member: Member): Promise<Buffer> {
  const terminal = new FakeTerminal()
  await succeed('backup create -', '', member.env, terminal)
  return terminal.outputBytes
}

/** Returns the stream up to the frame that begins its second bucket, and `more` frames after that. */
function intoSecondBucket(stream: Buffer, more: number): Buffer {
  const parts = partsOf(stream)
  const starts = [...parts.keys()].filter((index) => parts[index]![0] === FrameKind.bucket)
  return Buffer.concat(parts.slice(0, starts[1]! + 1 + more))
}

const sizesOf = ({ buckets }: Member): string => [...buckets].map(([name, { size }]) => `${name} ${size}`).join(', ')

/** Makes the bucket `default` have `total` pages of one key, whose value does not compress. */
function servePages(member: Member, total: number, valueBytes: number): { served: number } {
  const pages = { served: 0 }
  member.onData = (_, response) => {
    const rows = rowsOfKeys([`k${pages.served++}`], randomBytes(valueBytes))
    respondWithRows(response, rows, pages.served === total ? undefined : { partitions: [0] })
    return true
  }
  return pages
}

test('backup create - prints only the stream on stdout, and the other commands read it', async () => {
  await using source = await startMember(3)
  await using target = await startMember(0)
  addBucket(source, 'carts', 1)
  const terminal = new FakeTerminal()
  const { errors } = await succeed('backup create - -o json', '', source.env, terminal)
  const stream = terminal.outputBytes
  assert.partialDeepStrictEqual(JSON.parse(errors), { buckets: 2, keys: 4, bytes: stream.length })
  assert.partialDeepStrictEqual(JSON.parse((await succeed('backup verify - -o json', stream)).output), {
    ok: true,
    keys: 4,
  })
  assert.match((await succeed('backup restore -', stream, target.env)).errors, /2 buckets, 4 keys/)
  assert.equal(sizesOf(target), 'default 3, carts 1')
  const { output } = await succeed('backup export - carts', stream)
  assert.equal(output, '{"key":"k0","value":"v","contentType":"a/b"}\n')
  assert.match((await sunwise('backup export - cart', stream)).errors, /no bucket "cart". It has default, carts/)
  assert.equal((await sunwise('backup export - default', stream.subarray(0, -1))).code, 1)
})

test('A terminal is refused as the stream, and so are the flags for a directory', async () => {
  await using member = await startMember(1)
  const cases = {
    'create -': /to a terminal/,
    'verify -': /from a terminal/,
    'restore -': /from a terminal/,
    'create - --keep 2': /--keep/,
    'verify - --number 2': /--number/,
    'list -': /backup verify -/,
  }
  for (const [line, message] of Object.entries(cases)) {
    const stdin = Object.assign(new PassThrough(), { isTTY: true })
    const terminal = new FakeTerminal({ isTTY: true })
    const { code, output, errors } = await sunwise(`backup ${line}`, stdin, member.env, terminal)
    assert.deepEqual([code, output], [2, ''], line)
    assert.match(errors, message)
  }
  assert.deepEqual(member.requests, [])
})

test('A backup create - that fails or is interrupted leaves a stream that verify refuses', async () => {
  await using member = await startMember(1001)
  for (const code of ['TABLE_CORRUPT', 'ABORTED'] as const) {
    const terminal = new FakeTerminal()
    member.onData = ({ query }, response) => {
      if (!isLaterPage(query)) return false
      if (code === 'ABORTED') terminal.signal('SIGINT')
      else FakeServer.problem(response, code)
      return true
    }
    const created = await sunwise('backup create -', '', member.env, terminal)
    assert.notEqual(created.code, 0)
    assert.match(created.errors, new RegExp(`standard output is incomplete.*${code}`, 's'))
    const verified = await sunwise('backup verify -', terminal.outputBytes)
    assert.equal(verified.code, 1)
    assert.match(verified.output, /on standard input is damaged: it is cut short/)
  }
})

test('A restore from a damaged pipe says what it has written, and can be repeated (slow)', async () => {
  await using source = await startMember(2)
  await using target = await startMember(0)
  addBucket(source, 'carts', 1001)
  addBucket(source, 'last', 1)
  const stream = await streamOf(source)
  const parts = partsOf(stream)
  const restore = async (input: Buffer) => {
    const { code, errors } = await sunwise('backup restore - --overwrite', input, target.env)
    assert.equal(code, 1)
    assert.match(errors, /on standard input is damaged.*BACKUP_CORRUPT/)
    return errors
  }
  for (const frames of [0, 1, 2])
    assert.match(await restore(Buffer.concat(parts.slice(0, frames))), /^nothing was restored/)
  assert.deepEqual([...new Set(target.requests.map(({ method }) => method))], ['GET'])

  const [advice, ...state] = (await restore(intoSecondBucket(stream, 1))).split('\n').slice(2)
  assert.match(advice!, /the restore is incomplete; run it again with --overwrite and an intact copy/)
  const written = target.buckets.get('carts')!.size
  assert.ok(written > 0 && written < 1001)
  assert.deepEqual(state.slice(0, 5), [
    '  buckets restored: default',
    `  bucket restored in part: carts, with ${written.toLocaleString('en-US')} keys`,
    '  its settings were changed; to undo that, run "sunwise bucket create carts --value-max 1024"',
    '  buckets not restored: last',
    '  users and tokens: none restored',
  ])
  assert.equal(sizesOf(target), `default 2, sunwise-unfinished-restore 0, carts ${written}`)
  assert.match(await restore(Buffer.concat([stream, stream])), /buckets restored: default, carts, last\n {2}users/)
  await succeed('backup restore - --overwrite', stream, target.env)
  assert.equal(sizesOf(target), sizesOf(source))
})

test('A restore that is interrupted while it waits for its pipe says what it has written', async () => {
  await using source = await startMember(2)
  await using target = await startMember(0)
  addBucket(source, 'carts', 1)
  const [stdin, terminal] = [new PassThrough(), new FakeTerminal()]
  stdin.write(intoSecondBucket(await streamOf(source), 0))
  const running = sunwise('backup restore -', stdin, target.env, terminal)
  await until('the second bucket is created', () => target.buckets.has('carts'))
  // This is all that remains of a process that is killed.
  assert.match(terminal.errorText, /bucket carts; if its restore does not end, run ".* create carts --value-max 1024"/)
  terminal.signal('SIGINT')
  assert.deepEqual(terminal.exitCodes, [1])
  assert.match(terminal.errorText, /buckets restored: default\n.*in part: carts, with 0 keys\n.*--value-max 1024"/)
  stdin.end()
  await running
})

test('A restore from a pipe checks the store before its first write, and each value before it is sent', async () => {
  await using source = await startMember(1)
  await using target = await startMember(0)
  source.users = [{ name: 'ada', role: 'admin', buckets: null, passwordHash: 'p' }]
  addBucket(source, 'large', 1, Buffer.alloc(1025))
  const stream = await streamOf(source)
  const restore = async (flags: string) => (await sunwise(`backup restore -${flags}`, stream, target.env)).errors
  assert.match(await restore(''), /nothing was restored.*open to all/s)
  assert.equal(sizesOf(target), 'default 0')
  assert.match(await restore(' --no-users'), /in part: large, with 0 keys.*Raise --value-max/s)
  assert.match(await restore(' --no-users'), /nothing was restored.*is not empty/s)
})

test('A bucket that is deleted during a backup is not restored, and one that is created is (slow)', async (t) => {
  await using source = await startMember(1)
  addBucket(source, 'gone', 1001)
  source.onData = ({ path, query }) => {
    if (path === '/v1/rows/gone' && isLaterPage(query) && source.buckets.delete('gone')) addBucket(source, 'late', 1)
    return false
  }
  const stream = await streamOf(source)
  const file = join(temporaryDirectory(t), 'backup')
  writeFileSync(file, stream)
  for (const path of ['-', file]) {
    await using target = await startMember(0)
    assert.match((await succeed(`backup restore ${path}`, stream, target.env)).errors, /2 buckets, 2 keys/)
    assert.equal(sizesOf(target), 'default 1, late 1')
    addBucket(target, 'gone', 0)
    const { errors } = await succeed(`backup restore ${path} --overwrite`, stream, target.env)
    assert.equal(/gone was deleted during the backup/.test(errors), path === '-')
    assert.equal(target.buckets.get('gone')?.size, path === '-' ? 1000 : 0)
    const change = target.requests.findLast(({ method, path }) => method === 'PUT' && path === '/v1/buckets/gone')
    if (path === '-') assert.deepEqual({ name: 'default', ...JSON.parse(String(change!.body)) }, settings)
  }
})

test('A bucket that is deleted and created again during a backup is restored with its new keys', async (t) => {
  await using source = await startMember(1)
  addBucket(source, 'again', 1001)
  addBucket(source, 'last', 1)
  source.onData = ({ path, query }) => {
    if (path === '/v1/rows/again' && isLaterPage(query)) source.buckets.delete('again')
    if (path === '/v1/rows/last') addBucket(source, 'again', 2)
    return false
  }
  const stream = await streamOf(source)
  const file = join(temporaryDirectory(t), 'backup')
  writeFileSync(file, stream)
  for (const path of ['-', file]) {
    await using target = await startMember(0)
    await succeed(`backup restore ${path}`, stream, target.env)
    assert.equal(sizesOf(target), 'default 1, last 1, again 2', path)
  }
  assert.match((await succeed(`backup export ${file} again`, '', {})).errors, /again was deleted during the backup/)
})

test('A bucket that is replaced between two pages, or by another kind before the first, is read again (slow)', async () => {
  for (const isOtherKind of [false, true]) {
    await using source = await startMember(1001)
    const { intercept } = source
    source.intercept = (request, response) => {
      const isHandled = intercept!(request, response)
      if (source.bucketId === 1 && (isOtherKind ? request.path === '/v1/backup/buckets' : isLaterPage(request.query))) {
        Object.assign(source, { bucketId: 2, isStrong: isOtherKind })
        if (!isOtherKind) response.setHeader('sunwise-bucket', 'available siblings 2')
        addBucket(source, 'default', 2)
      }
      return isHandled
    }
    const { errors } = await succeed('backup create -', '', source.env)
    assert.match(errors, /default was deleted meanwhile.*1 bucket, 2 keys/s)
  }
})

test('backup create fails instead of writing what verify would refuse', async () => {
  await using source = await startMember(1)
  source.users.push({ name: 'ada', role: 'of a later release', buckets: null, passwordHash: 'p' })
  const { code, errors } = await sunwise('backup create -', '', source.env)
  assert.match(errors, /does not support users\.0\.role .* the release of the server/)
  assert.notEqual(code, 0)
})

test('A restore reads its pipe no faster than the store takes the keys (slow)', async () => {
  await using source = await startMember(0)
  await using target = await startMember(0)
  servePages(source, 30, 600_000)
  const parts = partsOf(await streamOf(source))
  target.valueBytesMax = 600_000
  target.onData = () => sleep(20, false)
  let leadMax = 0
  function* pulled(): Generator<Buffer> {
    for (const [index, part] of parts.entries()) {
      leadMax = Math.max(leadMax, index - target.values.size)
      yield part
    }
  }
  await succeed('backup restore -', Readable.from(pulled(), { highWaterMark: 1 }), target.env)
  assert.equal(target.values.size, 30)
  assert.ok(leadMax <= 16, `It read ${leadMax} frames ahead`)
})

test('A process that writes a backup waits for a slow reader, and fails if that has gone (slow)', async () => {
  await using member = await startMember(0)
  const valueBytes = 256 * 1024
  const pages = servePages(member, Number.POSITIVE_INFINITY, valueBytes)
  await using create = new TestProcess([process.execPath, program, 'backup', 'create', '-'], { env: member.env })
  // Latin-1 has one character for each byte.
  const stdout = create.child.stdout!.removeAllListeners('data').setEncoding('latin1')
  let [bytes, leadMax] = [0, 0]
  for await (const chunk of stdout) {
    bytes += chunk.length
    leadMax = Math.max(leadMax, pages.served - bytes / valueBytes)
    if (bytes > 20 * valueBytes) break
    await sleep(20)
  }
  assert.ok(leadMax <= 8, `It listed ${leadMax} pages ahead`)
  const { code, stderr } = await create.end()
  assert.notEqual(code, 0)
  assert.match(stderr, /the reader of standard output has gone/)
})

test('A backup passes through a real pipe into a restore (slow)', async () => {
  await using source = await startMember(2500)
  await using target = await startMember(0)
  const script = 'set -o pipefail; "$0" "$1" backup create - | "$0" "$1" backup restore - --endpoint "$2"'
  const words = [process.execPath, program, target.origin]
  const { code, stderr } = await runProcess(['bash', '-c', script, ...words], { env: source.env })
  assert.equal(code, 0, stderr)
  assert.equal(sizesOf(target), 'default 2500')
})
