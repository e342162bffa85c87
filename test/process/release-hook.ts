/**
 * Makes a process under test use other versions of the peer protocol, like another release.
 * Preloaded by `--import`.
 */
import { protocolVersions } from '../../src/host/peer/frame.ts'
import type { Versions } from '../../src/host/peer/handshake.ts'
import { preloadInAllThreads } from '../all-threads.ts'

const text = process.env['SUNWISE_TEST_RELEASE']
if (text !== undefined) {
  Object.assign(protocolVersions, JSON.parse(text))
  preloadInAllThreads(import.meta.url)
}

/** Adds the settings of such a process to `environment`. It must run from the sources. */
export function asRelease(environment: Readonly<Record<string, string>>, versions: Versions): Record<string, string> {
  const before = environment['NODE_OPTIONS'] ?? process.env['NODE_OPTIONS'] ?? ''
  const options = `${before} --import=${import.meta.url}`.trim()
  return { ...environment, NODE_OPTIONS: options, SUNWISE_TEST_RELEASE: JSON.stringify(versions) }
}
