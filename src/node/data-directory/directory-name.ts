/** Recognizes names that mean something else to a shell or to another database, but are valid paths. */
import { SunwiseError } from '../../base/errors.ts'
import { quote } from '../../base/suggestion.ts'

const mistakes: readonly (readonly [RegExp, string])[] = [
  [/^(file:)?:memory:|^mem(ory)?:(\/\/|$)/i, 'For a store that keeps nothing, use open({ temporary: true })'],
  [/^file:/i, 'Convert the URL to a path, for example with fileURLToPath'],
  [/^[a-z][a-z\d+.-]+:\/\//i, 'To reach a server, use connect from sunwise/client'],
  [/^~(\/|$)/, 'Only a shell expands "~", so write the home directory in full'],
]

/** Refuses such a name instead of creating a directory with it. @throws BAD_CONFIG */
export function checkDirectoryName(path: string): void {
  const mistake = mistakes.find(([pattern]) => pattern.test(path))
  if (mistake === undefined) return
  const message = `Cannot use ${quote(path)} as a directory. ${mistake[1]}. If you mean that name, put "./" before it`
  throw new SunwiseError('BAD_CONFIG', message)
}
