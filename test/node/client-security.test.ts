import assert from 'node:assert/strict'
import { test } from 'node:test'
import { allowsOpenStore, type ClientSecurity, checkEncryption } from '../../src/node/client-security.ts'

const tls = { certificate: 'cert.pem', key: 'key.pem' }

function ruleFor(host: string, flags: Partial<ClientSecurity> = {}): string {
  const security = { http: { host }, insecure: false, ...flags }
  try {
    checkEncryption(security)
  } catch (error) {
    return (error as { code: string }).code
  }
  return allowsOpenStore(security) ? 'may be open' : 'needs users'
}

test('An address that other machines can reach needs TLS and users, unless it is declared insecure', () => {
  const flagSets = [{}, { tls }, { behindTlsProxy: true }, { insecure: true }]
  for (const host of ['0.0.0.0', '::', '192.0.2.1', 'example.com', '127.example.com']) {
    const rules = flagSets.map((flags) => ruleFor(host, flags))
    assert.deepEqual(rules, ['ADDRESS_REFUSED', 'needs users', 'needs users', 'may be open'], host)
  }
  for (const host of ['127.0.0.1', '::1', 'localhost']) {
    const rules = flagSets.map((flags) => ruleFor(host, flags))
    assert.deepEqual(rules, ['may be open', 'may be open', 'needs users', 'may be open'], host)
  }
})
