import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bindErrorOf, isLoopback } from '../../../src/os/address.ts'
import { HostList } from '../../../src/server/http/parsing/host-list.ts'

test('Loopback is localhost, 127/8 and ::1, in any spelling', () => {
  for (const host of ['localhost', 'LocalHost', '127.0.0.1', '127.9.9.9', '::1', '[::1]', '::ffff:127.0.0.1']) {
    assert.ok(isLoopback(host), host)
  }
  for (const host of [
    '0.0.0.0',
    '::',
    '10.0.0.1',
    '127.0.0.1.evil.example',
    'localhost.evil.example',
    '128.0.0.1',
    '',
    '::ffff:10.0.0.1',
  ]) {
    assert.ok(!isLoopback(host), host)
  }
})

test('The Host header may be any IP address, localhost or a known name', () => {
  const hosts = new HostList(['KV.Example'])
  for (const host of ['127.0.0.1:7070', '192.0.2.9:1', '[2001:db8::1]', 'localhost', 'kv.EXAMPLE:80'])
    assert.ok(hosts.allows(host), host)
  for (const host of ['', 'evil.example:7070', '127.0.0.1.evil.example', '2001:db8::1', '0x7f.1'])
    assert.ok(!hosts.allows(host), host)
  assert.ok(!hosts.allows(undefined))
  hosts.add('db1')
  assert.ok(hosts.allows('db1:7070'))
})

test('Only a bracketed IPv6 address may have a zone in the Host header', () => {
  const hosts = new HostList([])
  assert.ok(hosts.allows('[::1%eth0]:7070'))
  for (const host of ['localhost%', 'localhost%.evil.example', '127.0.0.1%eth0:7070']) {
    assert.ok(!hosts.allows(host), host)
  }
})

test('A failed bind names the address', () => {
  const error = (code: string) => Object.assign(new Error(code), { code })
  const used = bindErrorOf('127.0.0.1', 7070, error('EADDRINUSE'))
  assert.equal(used.code, 'ADDRESS_IN_USE')
  assert.match(used.message, /127\.0\.0\.1:7070 .* choose another port/)
  const denied = bindErrorOf('127.0.0.1', 80, error('EACCES'))
  assert.equal(denied.code, 'BAD_CONFIG')
  assert.match(denied.message, /EACCES/)
})
