/** Reads the configuration file. settings.ts checks its keys and values. */
import { SunwiseError } from '../base/errors.ts'
import { readTextSync } from '../os/text.ts'

export function readConfig(path: string | undefined): { path: string; content: unknown } | undefined {
  if (path === undefined) return undefined
  const name = `the configuration file ${path}`
  let text: string
  try {
    text = readTextSync(path, { name, code: 'BAD_CONFIG' })
  } catch (cause) {
    if (cause instanceof SunwiseError) throw cause
    throw new SunwiseError('BAD_CONFIG', `Cannot read ${name}: ${(cause as Error).message}`, { cause })
  }
  try {
    return { path, content: JSON.parse(text) }
  } catch (cause) {
    // The parser quotes the text around the mistake, which may be a password in a URL.
    const reason = (cause as Error).message.replace(/, (\.\.\.)?".*/s, '')
    throw new SunwiseError('BAD_CONFIG', `${path} is not JSON: ${reason}`)
  }
}
