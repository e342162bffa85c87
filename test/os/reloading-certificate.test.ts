import assert from 'node:assert/strict'
import { copyFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ReloadingCertificate } from '../../src/os/reloading-certificate.ts'
import { Authority, writeCertificates } from '../node/transport/certificates.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { createCertificate } from '../support/certificates.ts'
import { testLog } from '../support/event-log.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const dayMs = 86_400_000

async function open(directory: string) {
  const { certificate, key } = await createCertificate(directory, 'old', '--days', '30')
  const files = { certificate, key }
  const clock = new SimClock({ epochMs: Date.now() })
  const warnings: string[] = []
  const loaded = await ReloadingCertificate.read({ files, clock, logger: testLog(warnings) })
  return { files, clock, warnings, loaded }
}

test('ReloadingCertificate keeps the old pair until both new files are there, and says why once (slow)', async (t) => {
  const directory = temporaryDirectory(t)
  const { files, warnings, loaded } = await open(directory)
  const next = await createCertificate(directory, 'new')
  const otherType = new Authority('other').issue([], [], Date.now() - dayMs)
  assert.deepEqual([await loaded.reload(), warnings], [false, []])
  for (const [damage, why] of [
    [() => writeFileSync(files.key, otherType.key), /the key belongs to another certificate/],
    [() => writeFileSync(files.certificate, otherType.certificate), /is valid only from/],
    [() => writeFileSync(files.certificate, ''), /no certificate in PEM format/],
    [() => copyFileSync(next.certificate, files.certificate), /the key belongs to another certificate/],
    [() => writeFileSync(files.key, ''), /Cannot use the certificate/],
    [() => rmSync(files.key), /Cannot read .*ENOENT/],
  ] as const) {
    damage()
    assert.deepEqual([await loaded.reload(), await loaded.reload(), loaded.own.subject], [false, false, 'CN=old'])
    assert.equal(warnings.length, 1)
    assert.match(warnings.pop()!, why)
  }
  copyFileSync(next.key, files.key)
  assert.deepEqual([await loaded.reload(), loaded.own.subject, await loaded.reload()], [true, 'CN=new', false])
})

test('ReloadingCertificate warns every hour from 14 days before the expiry (slow)', async (t) => {
  const { clock, warnings, loaded } = await open(temporaryDirectory(t))
  const countAfter = async (ms: number): Promise<number> => {
    clock.advance(ms)
    await loaded.reload()
    return warnings.length
  }
  const counts = [await countAfter(15 * dayMs), await countAfter(2 * dayMs), await countAfter(60_000)]
  assert.deepEqual([...counts, await countAfter(3_600_000), await countAfter(14 * dayMs)], [0, 1, 1, 2, 3])
  assert.match(warnings[0]!, /cert\.pem" expires at/)
  assert.match(warnings[2]!, /cert\.pem" expired at/)
})

test('ReloadingCertificate warns of each authority of its chain, and of no other', async (t) => {
  const soonMs = 1000 * Math.floor(Date.now() / 1000) + 3 * dayMs
  for (const expiring of ['root', 'intermediate', 'unrelated']) {
    const authorityOf = (name: string, parent?: Authority) =>
      new Authority(name, name === expiring ? soonMs : undefined, parent)
    const root = authorityOf('root')
    const intermediate = authorityOf('intermediate', root)
    const { certificate, key } = intermediate.issue()
    const directory = temporaryDirectory(t)
    const chain = { certificate: certificate + intermediate.certificate, key }
    const forPeers = writeCertificates(directory, chain, [authorityOf('unrelated'), root])
    const { authority, ...forClients } = forPeers
    copyFileSync(authority, join(directory, 'ca.pem'))
    for (const files of [forPeers, forClients]) {
      const warnings: string[] = []
      const clock = new SimClock({ epochMs: Date.now() })
      const { expiry, own } = await ReloadingCertificate.read({ files, clock, logger: testLog(warnings) })
      if (expiring === 'unrelated') assert.deepEqual([expiry, warnings], [own.validToDate, []])
      else {
        assert.equal(expiry.getTime(), soonMs)
        assert.match(warnings.join(), new RegExp(`The authority "CN=${expiring}" in ".*pem" expires at`))
      }
    }
  }
})
