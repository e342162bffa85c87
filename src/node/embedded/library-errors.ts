/**
 * Rewrites the advice of a node for an application. A node names the flags of `sunwise start`, but
 * an application can only change the options of `open`: "--memory 64mb" becomes
 * "`memoryBytes: 64 * 2 ** 20`".
 */
import { SunwiseError } from '../../base/errors.ts'
import type { OpenOptions } from './open-options.ts'

const optionOfFlag: Readonly<Record<string, `${keyof OpenOptions}${'' | `.${string}`}`>> = {
  '--admin-file': 'adminFile',
  '--advertise': 'advertise',
  '--behind-tls-proxy': 'behindTlsProxy',
  '--data-dir': 'dir',
  '--insecure': 'insecure',
  '--join': 'join',
  '--manual-join': 'manualJoin',
  '--memory': 'memoryBytes',
  '--name': 'name',
  '--peer': 'peer',
  '--peer-ca': 'peerCertificates.authority',
  '--peer-cert': 'peerCertificates.certificate',
  '--peer-key': 'peerCertificates.key',
  '--replaces': 'replaces',
  '--shards': 'shards',
  '--site': 'site',
  '--tls-cert': 'tls.certificate',
  '--tls-key': 'tls.key',
  '--value-max': 'valueBytesMax',
}

/** Quoted text and commands match as a whole, so that they keep their flags. */
const flags = /"[^"]*"|\bsunwise [a-z].*?(?=[.,;] |$)|(?<= )(--[a-z-]+)(?: (\d+)mb)?/g

export function withOptionNames(message: string): string {
  return message.replace(flags, (text, flag = '', mebibytes?: string) => {
    const option = optionOfFlag[flag]
    if (option === undefined) return text
    return mebibytes === undefined ? `\`${option}\`` : `\`${option}: ${mebibytes} * 2 ** 20\``
  })
}

const addressAdvice =
  'is in use. If a dev server has reloaded the module, the earlier store of this process still listens there, ' +
  'so keep one store: await (globalThis.sunwiseStore ??= open(options)). Otherwise stop the process that ' +
  'listens there, or choose another port'

/** Returns the error with advice that an application can follow. */
export function libraryErrorOf<Thrown>(error: Thrown): Thrown | SunwiseError {
  if (!(error instanceof SunwiseError)) return error
  const { code, outcome, cause, extra } = error
  const message =
    code === 'ADDRESS_IN_USE' ? error.message.replace(/is in use.*/, addressAdvice) : withOptionNames(error.message)
  return message === error.message ? error : new SunwiseError(code, message, { outcome, cause, extra })
}
