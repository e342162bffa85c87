/** Creates certificates with `sunwise cert`. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { runCommandLine } from '../../src/cli/program.ts'
import type { CertificateFiles } from '../../src/config.ts'
import { FakeTerminal } from '../cli/fake-terminal.ts'

/** Runs `sunwise cert` in this process, for the authority in `directory`. */
export async function runCert(directory: string, ...words: string[]) {
  const terminal = new FakeTerminal()
  const code = await runCommandLine(['cert', '--dir', directory, ...words], terminal, {
    startServer: () => assert.fail('The command must not start a server'),
  })
  return { code, output: terminal.output, errors: terminal.errorText }
}

/** Creates the certificate of one host, such as `db1,10.0.0.11`. It is also valid for loopback. */
export async function createCertificate(
  directory: string,
  host: string,
  ...flags: string[]
): Promise<CertificateFiles> {
  const { code, errors } = await runCert(directory, host, ...flags)
  assert.equal(code, 0, errors)
  const pathOf = (name: string): string => join(directory, host.split(',')[0]!, name)
  return { certificate: pathOf('cert.pem'), key: pathOf('key.pem'), authority: pathOf('ca.pem') }
}

/** Returns the content of the files, as options of `node:tls`. */
export function pemOf({ certificate, key, authority }: CertificateFiles): { cert: string; key: string; ca: string } {
  const read = (path: string): string => readFileSync(path, 'utf8')
  return { cert: read(certificate), key: read(key), ca: read(authority) }
}

/** Returns the flags with which a node uses the files for its peer port. */
export function peerFlagsOf({ certificate, key, authority }: CertificateFiles): string[] {
  return ['--peer-cert', certificate, '--peer-key', key, '--peer-ca', authority]
}
