import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { copyFileSync, existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect, createServer } from 'node:tls'
import { createCertificate, pemOf, runCert } from '../../support/certificates.ts'
import { listen } from '../../support/listen.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

/** Returns the content of all files below a directory, by relative path. */
function filesOf(directory: string): Record<string, string> {
  const names = (readdirSync(directory, { recursive: true }) as string[]).filter((name) => name.endsWith('.pem'))
  return Object.fromEntries(names.sort().map((name) => [name, readFileSync(join(directory, name), 'utf8')]))
}

test('cert creates an authority and a directory for each host, with private keys, and prints the flags (slow)', async (t) => {
  const directory = join(temporaryDirectory(t), 'certs')
  const { code, output } = await runCert(directory, 'db1,10.0.0.11', 'db2')
  assert.equal(code, 0)
  const names = Object.keys(filesOf(directory))
  const ofHosts = ['db1', 'db2'].flatMap((host) => ['ca', 'cert', 'key'].map((name) => `${host}/${name}.pem`))
  assert.deepEqual(names, ['ca-key.pem', 'ca.pem', ...ofHosts])
  for (const name of names.filter((one) => one.endsWith('key.pem')))
    assert.equal(statSync(join(directory, name)).mode & 0o777, 0o600, name)
  assert.ok(output.includes(`--tls-cert ${directory}/db1/cert.pem --tls-key ${directory}/db1/key.pem --peer-cert`))
  assert.doesNotMatch(output, /PRIVATE KEY/)
  assert.doesNotMatch((await runCert(directory, 'proxy', '--clients-only')).output, /--peer-cert/)
})

test('A certificate of cert is valid for its names, its addresses and loopback, and for nothing else (slow)', async (t) => {
  const files = await createCertificate(
    temporaryDirectory(t),
    'db1,KV.example.org,10.0.0.11,2001:db8::1',
    '--days',
    '30',
  )
  const { cert, key, ca } = pemOf(files)
  const certificate = new X509Certificate(cert)
  for (const address of ['10.0.0.11', '2001:db8::1', '127.0.0.1', '::1'])
    assert.ok(certificate.checkIP(address), address)
  assert.equal(certificate.checkIP('10.0.0.12'), undefined)
  assert.equal(certificate.ca, false)
  assert.equal(Math.round((certificate.validToDate.getTime() - Date.now()) / 86_400_000), 30)
  const server = createServer({ cert, key }, (socket) => socket.end())
  const port = await listen(server)
  t.after(() => server.close())
  const handshake = (servername: string): Promise<string> =>
    new Promise((resolve) => {
      const socket = connect({ host: '127.0.0.1', port, ca, servername }, () => resolve('accepted'))
      socket.resume().on('error', (error: NodeJS.ErrnoException) => resolve(error.code!))
    })
  for (const name of ['db1', 'kv.example.org', 'localhost']) assert.equal(await handshake(name), 'accepted')
  assert.equal(await handshake('db2'), 'ERR_TLS_CERT_ALTNAME_INVALID')
})

test('A certificate of cert names itself a node, unless it is only for clients (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const urisOf = async (host: string, ...flags: string[]): Promise<string[]> => {
    const { cert } = pemOf(await createCertificate(directory, host, ...flags))
    return new X509Certificate(cert).subjectAltName!.match(/(?<=URI:)[^,]+/g) ?? []
  }
  assert.deepEqual(await urisOf('a'), ['sunwise:node'])
  assert.deepEqual(await urisOf('b,sunwise:node'), ['sunwise:node'])
  assert.deepEqual(await urisOf('c,sunwise:node:0123456789abcdef'), ['sunwise:node:0123456789abcdef'])
  assert.deepEqual(await urisOf('proxy', '--clients-only'), [])
})

test('cert keeps its authority, overwrites nothing, and writes nothing if it refuses a host', async (t) => {
  const directory = temporaryDirectory(t)
  await createCertificate(directory, 'db1')
  const before = filesOf(directory)
  for (const [hosts, why] of [
    [['db2', 'db1'], /db1" exists\. To renew/],
    [['db2', 'db2,10.0.0.12'], /would be written twice/],
    [['db2', 'db3:7071'], /not a host name or an IP address/],
    [['../db2'], /not a host name/],
    [['10.0.0.256'], /not a host name/],
    [['db2,'], /has an empty item/],
    [['db2', '--days', '0'], /--days is "0"/],
  ] as const) {
    const { code, errors } = await runCert(directory, ...hosts)
    assert.equal(code, 2)
    assert.match(errors, why)
    assert.deepEqual(filesOf(directory), before)
  }
  const second = new X509Certificate(pemOf(await createCertificate(directory, 'db2', '--days', '3650')).cert)
  const authority = new X509Certificate(before['ca.pem']!)
  assert.ok(second.verify(authority.publicKey))
  assert.ok(second.validToDate <= authority.validToDate)
})

test('cert refuses an authority whose key is missing or belongs to another one', async (t) => {
  const directory = temporaryDirectory(t)
  const { key } = await createCertificate(directory, 'db1')
  rmSync(join(directory, 'ca-key.pem'))
  assert.match((await runCert(directory, 'db2')).errors, /Cannot sign with the authority .*ENOENT/)
  copyFileSync(key, join(directory, 'ca-key.pem'))
  assert.match((await runCert(directory, 'db2')).errors, /its key does not match its certificate/)
  assert.ok(!existsSync(join(directory, 'db2')))
})
