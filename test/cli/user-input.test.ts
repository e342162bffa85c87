/** Files, paths and flags as people really save and type them. */
import assert from 'node:assert/strict'
import { chmodSync, mkdirSync, readdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, test } from 'node:test'
import { examine } from '../../src/cli/node/doctor-command.ts'
import { resolveSettings } from '../../src/cli/settings.ts'
import { authorityOf, authorizationOf } from '../../src/client/credentials.ts'
import { readAdminFile } from '../../src/node/admin-file.ts'
import { HostClock } from '../../src/os/clock.ts'
import { ReloadingCertificate } from '../../src/os/reloading-certificate.ts'
import { createCertificate } from '../support/certificates.ts'
import { startRedisServer } from '../support/redis.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { succeed, sunwise } from './run-command.ts'

const directory = temporaryDirectory()
const server = await startRedisServer()
after(() => server.close())
const origin = `http://127.0.0.1:${server.address.port}`
const environment = { SUNWISE_ENDPOINT: origin, SUNWISE_TIMEOUT: '60s' }
const run = (line: string, input?: Uint8Array | Readable) => sunwise(line, input, environment)

function fileOf(content: Uint8Array | string, name = 'file'): string {
  writeFileSync(join(directory, name), content)
  return join(directory, name)
}

const marked = (text: string): Buffer[] => [
  Buffer.from(`\ufeff${text}`),
  Buffer.from(`\ufeff${text}`, 'utf16le'),
  Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
]
const unmarked = (text: string): Buffer[] => [
  Buffer.from(text, 'latin1'),
  Buffer.from(text.replace('é', 'e'), 'utf16le'),
]

test('A transaction and a configuration are read as their mark says, and else only as UTF-8 (slow)', async () => {
  const transaction = '[{"op":"put","key":"k","value":"café"},\r\n{"op":"get","key":"other{k}"}]'
  for (const bytes of marked(transaction))
    for (const file of ['-', fileOf(bytes)]) {
      await run('delete k --bucket strong')
      assert.equal((await run(`transaction ${file} --bucket strong`, bytes)).errors, '')
      assert.equal((await run('get k --bucket strong')).output, 'café')
    }
  const config = JSON.stringify({ dataDir: join(directory, 'café') })
  for (const bytes of marked(config)) assert.match((await run(`verify --config ${fileOf(bytes)}`)).errors, /café/)
  for (const [line, text] of [
    ['transaction --bucket strong', transaction],
    ['verify --config', config],
  ] as const)
    for (const bytes of unmarked(text)) assert.match((await run(`${line} ${fileOf(bytes)}`)).errors, /Save it as UTF-8/)
})

test('Files with secrets are read as their mark says, and else only as UTF-8', async () => {
  const login = (given: object) => authorizationOf(new URL('https://localhost'), given, {})
  const password = 'sésame ouvre'
  for (const bytes of marked(`${password}\r\n`))
    assert.equal(login({ user: 'a', passwordFile: fileOf(bytes) }), login({ user: 'a', password }))
  for (const bytes of marked('token\r\n')) assert.equal(login({ tokenFile: fileOf(bytes) }), 'Bearer token')
  for (const bytes of marked(`a:${password}\r\n`))
    assert.deepEqual(await readAdminFile(fileOf(bytes)), { name: 'a', password })
  for (const bytes of unmarked(`a:${password}`)) {
    assert.throws(() => login({ user: 'a', passwordFile: fileOf(bytes) }), /Save it as UTF-8/)
    await assert.rejects(readAdminFile(fileOf(bytes)), /Save it as UTF-8/)
    assert.match((await run('user add a --role admin', bytes)).errors, /Save it as UTF-8/)
  }
})

test('PEM files are read as their mark says, and may have comments in any encoding (slow)', async (t) => {
  const files = await createCertificate(temporaryDirectory(t), 'localhost')
  const commented = (text: string): Buffer => Buffer.from(`# Müller\n${text}`, 'latin1')
  for (const encode of [(text: string) => marked(text)[1]!, commented]) {
    const [certificate, key, ca] = [files.certificate, files.key, files.authority].map((path, at) =>
      fileOf(encode(readFileSync(path, 'utf8')), `${at}.pem`),
    ) as [string, string, string]
    const options = { files: { certificate, key, authority: ca }, clock: new HostClock(), logger: { emit() {} } }
    assert.ok((await ReloadingCertificate.read(options)).expiry.getTime() > Date.now())
    for (const given of [ca, readFileSync(ca)])
      assert.match(authorityOf(new URL('https://localhost'), { ca: given }, {})!, /^-----BEGIN CERTIFICATE/m)
  }
})

test('A huge or endless file is refused before it fills the memory (slow)', async () => {
  const huge = fileOf('', 'huge')
  truncateSync(huge, 1_800_000_000)
  for (const file of [huge, '/dev/zero'])
    for (const line of ['get k --config', 'get k --token-file', 'get k --user a --password-file', 'transaction'])
      assert.match((await run(`${line} ${file}`)).errors, /^error: Cannot read the .*: it is too large.*\n$/, line)
  const chunk = Buffer.alloc(65_536, ' ')
  for (const line of ['transaction', 'user add a --role admin']) {
    const endless = new Readable({ read: () => endless.push(chunk) })
    assert.match((await run(line, endless)).errors, /it is too large/, line)
  }
})

test('A new password has no white space at an end, and a failed login with one says so (slow)', async (t) => {
  const dataDir = temporaryDirectory()
  const guarded = await startRedisServer({ directory: dataDir })
  t.after(() => guarded.close())
  const at = { ...environment, SUNWISE_ENDPOINT: `http://127.0.0.1:${guarded.address.port}` }
  const add = `user add ada --role admin --data-dir ${dataDir}`
  for (const password of [' open sesame', 'open sesame ', 'open sesame\u00a0'])
    assert.match((await sunwise(add, password, at)).errors, /not begin or end with white space/)
  await succeed(add, marked('open sesame\r\n')[1], at)
  const logIn = (password: string) =>
    sunwise('user list', '', { ...at, SUNWISE_USER: 'ada', SUNWISE_PASSWORD: password })
  assert.match((await logIn('open sesame ')).errors, /is wrong\. The password that was sent begins or ends with white/)
  assert.doesNotMatch((await logIn('open barley')).errors, /white space/)
  assert.equal((await logIn('open sesame')).code, 0)
})

test('Suggested commands quote their paths', async () => {
  const dataDir = join(directory, 'my $data')
  mkdirSync(dataDir)
  chmodSync(dataDir, 0o777)
  const [verdict] = await examine({ dataDir, http: { host: '127.0.0.1', port: 0 }, shards: 1 }, undefined)
  assert.equal(verdict!.advice, `chmod go-w '${dataDir}'`)
})

test('Durations work in flags, over HTTP and in imports, and mistaken ones are explained (slow)', async () => {
  const assertTtl = async (ttlMs: number, what: string): Promise<void> => {
    const { expiresAtMs } = JSON.parse((await run('get t -o json')).output)
    assert.ok(Math.abs(expiresAtMs - Date.now() - ttlMs) < 120_000, what)
    await run('delete t')
  }
  for (const [ttl, ttlMs] of [
    ['1h30m', 5_400_000],
    ['1w', 604_800_000],
    ['2 hours', 7_200_000],
  ] as const) {
    await run(`put t v --ttl ${ttl.replace(' ', '')}`)
    await assertTtl(ttlMs, 'flag')
    for (const query of [new URLSearchParams({ ttl }), `ttl=${encodeURIComponent(ttl)}`]) {
      await fetch(`${origin}/v1/kv/default/t?${query}&timeout=1+min`, { method: 'PUT', body: 'v' })
      await assertTtl(ttlMs, `${query}`)
    }
    await run('import - --overwrite', Buffer.from(JSON.stringify({ key: 't', value: 'v', ttl })))
    await assertTtl(ttlMs, 'import')
    await succeed(`bucket create brief --ttl ${ttl.replace(' ', '')}`, '', environment)
    const body = JSON.stringify({ ttl })
    const headers = { 'content-type': 'application/json' }
    assert.ok((await fetch(`${origin}/v1/buckets/brief`, { method: 'PUT', body, headers })).ok)
  }
  await succeed('put t v --ttl none --bucket brief', '', environment)
  assert.equal(JSON.parse((await run('get t --bucket brief -o json')).output).expiresAtMs, undefined)
  for (const [flag, expected] of [
    ['--ttl 86400', /86400s for seconds or 86400ms/],
    ['--ttl 1M', /for a month/],
    ['--expires-at 2090-02-30T12:00:00Z', /a date of the calendar/],
    ['--expires-at 2090-04-31T12:00:00+02:00', /a date of the calendar/],
  ] as const) {
    const { code, errors } = await run(`put t v ${flag}`)
    assert.equal(code, 2, flag)
    assert.match(errors, expected)
  }
})

test('A key that looks like the flag for the version is a usage error (slow)', async () => {
  for (const line of ['delete -Vx81k', 'put k -V', 'bucket delete -V1']) {
    const { code, output, errors } = await run(line)
    assert.deepEqual([code, output], [2, ''], line)
    assert.match(errors, /put "--" before it/)
  }
  await succeed('delete -- -Vx81k', '', environment)
  assert.match((await succeed('-V')).output, /^\d/)
})

test('A path that no shell has expanded is refused, unless the user means that name (slow)', async (t) => {
  const [before, scratch] = [process.cwd(), temporaryDirectory()]
  process.chdir(scratch)
  t.after(() => process.chdir(before))
  for (const path of ['~', '~/b', '~ada/b', '"/b"', "'b'", '$HOME/b', 'b/$(date)', 'b-$DAY', '%APPDATA%/b']) {
    const outcomes = [
      ...(await Promise.all(['backup create', 'export', 'import', 'get k --config'].map((it) => run(`${it} ${path}`)))),
      await sunwise('verify', '', { SUNWISE_DATA_DIR: path }),
    ]
    for (const { code, errors } of outcomes)
      assert.deepEqual([code, /which no shell has/.test(errors)], [2, true], path)
  }
  assert.deepEqual(readdirSync('.'), [])
  mkdirSync('a$b')
  for (const path of ['./~', './$HOME', 'a$b/out', '~out.tmp', '5$'])
    await succeed(`export ${path} --bucket strong`, '', environment)
})

test('An endpoint may have its scheme in capitals, but no other scheme, quotes or variable', () => {
  const endpointOf = (text: string) =>
    resolveSettings({ flags: { endpoint: text }, environment: {} }).values.endpoint.join()
  assert.equal(
    endpointOf('HTTP://a:1,Https://b,redis:7070,[::1]:2'),
    'http://a:1/,https://b/,http://redis:7070/,http://[::1]:2/',
  )
  for (const text of ['"http://a:1"', "'a:1'"]) assert.throws(() => endpointOf(text), /Leave out the quotes/)
  for (const text of ['redis://a:6379', 'a,tcp://b:1']) assert.throws(() => endpointOf(text), /speak only HTTP/)
  for (const text of ['http:/a', 'http//a', 'http://$HOST:1']) assert.throws(() => endpointOf(text), /expected comma/)
  assert.throws(() => authorizationOf(new URL('https://a'), {}, { SUNWISE_TOKEN: '"token"' }), /quotes/)
})
