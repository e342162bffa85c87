/**
 * Refuses paths that are valid, but mean something else than their author thinks. A file of variables,
 * a configuration and a quoted argument pass through no shell, so `~/backups` would create a directory
 * named `~`. No message shows the value, because it may be a secret in the wrong place.
 */
import { existsSync } from 'node:fs'
import { SunwiseError } from '../base/errors.ts'

const quoteAtStart = /^\s*["'\u2018\u201c]/
const literally = 'If you mean that name, put "./" before it'

/** Refuses a setting with its quotes, which `docker --env-file` does not remove. @throws SunwiseError `BAD_CONFIG` */
export function refuseQuotes(source: string, value: unknown): void {
  if (typeof value === 'string' && quoteAtStart.test(value))
    throw new SunwiseError(
      'BAD_CONFIG',
      `${source} begins with a quote, which no shell has removed. Leave out the quotes`,
    )
}

function mistakeIn(path: string): string | undefined {
  const scheme = /^([a-z][a-z\d+.-]+:(?=\/)|(s3|gs|b2|azure|sftp|rclone|file):)/i.exec(path)?.[0]
  if (scheme !== undefined)
    return `is a URL ("${scheme}"), but must be a local path. Copy from or to other storage with its own tool. ${literally}`
  if (quoteAtStart.test(path))
    return `begins with a quote, which no shell has removed. Leave out the quotes. ${literally}`
  const unexpanded = 'which no shell has expanded. Write the full path'
  if (/^~($|[\w.-]*\/)/.test(path)) return `begins with "~", ${unexpanded}. ${literally}`
  if (/^(\$[a-z_{(]|%[a-z_]\w+%)/i.test(path)) return `begins with a variable, ${unexpanded}. ${literally}`
  // Some real names have a `$`, so further on only a name that does not exist is a mistake.
  const withVariable = /^.*(?<!^\.\/)\$[a-z_{(][^/]*/i.exec(path)?.[0]
  if (withVariable !== undefined && !existsSync(withVariable))
    return `has a variable, ${unexpanded}. If you mean a name with "$", create it first`
  return undefined
}

/**
 * Checks a value if its placeholder is a path, such as `<file>` or `[directory]`. The `<source>` of an
 * import may also be a URL.
 *
 * @throws SunwiseError `BAD_CONFIG`
 */
export function checkPath(source: string, placeholder: string | undefined, value: unknown): void {
  if (typeof value !== 'string') return
  const isPath =
    placeholder === '<source>' ? !value.includes(':') : /[<[](file|directory|path)[>\]]$/.test(placeholder ?? '')
  const mistake = isPath ? mistakeIn(value) : undefined
  if (mistake !== undefined) throw new SunwiseError('BAD_CONFIG', `${source} ${mistake}`)
}
