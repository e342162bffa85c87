/**
 * The certificate with which the nodes of `dev --nodes` authenticate each other. It keeps other
 * users of the machine out of the cluster, so the store may get users at any time.
 *
 *   <data directory>/peer-certs/    cert.pem, key.pem and ca.pem. The key of the authority is not kept
 */
import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { CertificateFiles } from '../../config.ts'
import { peerHost } from './dev-ports.ts'

/** Returns the files in the data directory of `dev`, and creates them at the first call. */
export async function devCertificates(dataDirectory: string): Promise<CertificateFiles> {
  const directory = resolve(dataDirectory, 'peer-certs')
  const filesIn = (path: string): CertificateFiles => ({
    certificate: join(path, 'cert.pem'),
    key: join(path, 'key.pem'),
    authority: join(path, 'ca.pem'),
  })
  if (existsSync(directory)) return filesIn(directory)
  const { authorityDays, createAuthority, issueCertificate } = await import('./certificate-authority.ts')
  const authority = await createAuthority()
  const names = [{ type: 'ip', value: peerHost }] as const
  const { certificate, key } = await issueCertificate(authority, { names, isNode: true, days: authorityDays })
  // A crash must leave all files or none.
  const unfinished = `${directory}.new`
  rmSync(unfinished, { recursive: true, force: true })
  mkdirSync(unfinished, { recursive: true, mode: 0o700 })
  const files = filesIn(unfinished)
  const options = { mode: 0o600, flush: true }
  writeFileSync(files.certificate, certificate, options)
  writeFileSync(files.key, key, options)
  writeFileSync(files.authority, authority.certificate, options)
  renameSync(unfinished, directory)
  return filesIn(directory)
}
