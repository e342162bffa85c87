import assert from 'node:assert/strict'
import { copyFileSync, rmSync, writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { ReloadingCertificate } from '../../../src/host/os/reloading-certificate.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { createCertificate } from '../../support/certificates.ts'
import { testLog } from '../../support/event-log.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { Authority } from '../peer/certificates.ts'

const dayMs = 86_400_000

async function open(directory: string) {
  const { certificate, key } = await createCertificate(directory, 'old', '--days', '30')
  const files = { certificate, key }
  const clock = new SimClock({ epochMs: Date.now() })
  const warnings: string[] = []
  const loaded = await ReloadingCertificate.read({ files, clock, logger: testLog(warnings) })
  return { files, clock, warnings, loaded }
}

test('ReloadingCertificate keeps the old pair until both new files are there, and says why once', async (t) => {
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

test('ReloadingCertificate warns every hour from 14 days before the expiry', async (t) => {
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
