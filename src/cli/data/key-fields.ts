/**
 * Takes the key of a record from the fields that `--key-field` names. The value is the whole
 * record, byte for byte.
 *
 *     {"id":"a"}                   id            a
 *     {"_id":{"$oid":"5f1d"}}      _id.$oid      5f1d
 *     {"user":"ada","day":7}       user,day      {ada}7
 *
 * Two fields give a key with a tag, so that the records of one first field are sorted.
 */

import { shellWord } from '../../base/suggestion.ts'
import { isObject } from '../../client/http-response.ts'
import { keyProblem, type Members, type ParsedRecord, problem, sourceOfMember } from './import-record.ts'

/** Returns a record whose value is the JSON object `text`, and whose key is in one or two `fields`. */
export function keyedBy(fields: readonly string[], text: string, members: Members): ParsedRecord {
  const parts: string[] = []
  for (const field of fields) {
    const { value, names = [] } = fieldAt(members, field) ?? {}
    if (typeof value !== 'string' && typeof value !== 'number') {
      const name = JSON.stringify(field)
      const what = value === undefined ? `has no field ${name}` : `${name} is neither text nor a number`
      return problem(what + adviceFor(field, fields, members))
    }
    if (typeof value === 'string' && !value.isWellFormed()) return problem('the key has an unpaired surrogate')
    // Use the source text of a number: 1e3 and 12345678901234567890 stay as written.
    parts.push(typeof value === 'string' ? value : names.reduce(sourceOfMember, text))
  }
  const [first, second] = parts as [string, string?]
  // Without escapes, a brace in the first field could give two records one key.
  const key = Buffer.from(second === undefined ? first : `{${first.replace(/[%}]/g, encodeURIComponent)}}${second}`)
  const wrong = keyProblem(key)
  if (wrong !== undefined) return problem(wrong)
  const record = { key, value: Buffer.from(text), contentType: 'application/json', ttlMs: undefined }
  return { kind: 'record', record }
}

/** Finds the field `a.b`: the member "a.b" if there is one, or else the member "b" of the member "a". */
function fieldAt(parent: unknown, path: string): { value: unknown; names: string[] } | undefined {
  if (!isObject(parent)) return undefined
  if (Object.hasOwn(parent, path)) return { value: parent[path], names: [path] }
  for (let dot = path.indexOf('.'); dot !== -1; dot = path.indexOf('.', dot + 1)) {
    const name = path.slice(0, dot)
    const found = Object.hasOwn(parent, name) ? fieldAt(parent[name], path.slice(dot + 1)) : undefined
    if (found !== undefined) return { value: found.value, names: [name, ...found.names] }
  }
  return undefined
}

/** Yields the paths of the fields that could be a key, if they are fit to be typed as a flag. */
function* keyPathsIn(parent: Members, prefix = ''): Generator<string> {
  for (const [name, value] of Object.entries(parent)) {
    const path = prefix + name
    if (!/^[^\p{C},]{1,64}$/u.test(path)) continue
    if (isObject(value)) yield* keyPathsIn(value, `${path}.`)
    else if (typeof value === 'string' || typeof value === 'number') yield path
  }
}

/**
 * Suggests `_id.$oid` for `_id` and for `$oid`, and also for `_id.`, which is what a shell leaves
 * of it without quotes.
 */
function adviceFor(field: string, fields: readonly string[], members: Members): string {
  const stem = field.replace(/\.+$/, '')
  const related = keyPathsIn(members).filter((path) => path.startsWith(`${stem}.`) || path.endsWith(`.${stem}`))
  const flags = related
    .take(3)
    .map((path) => `--key-field ${shellWord(fields.map((each) => (each === field ? path : each)).join(','))}`)
    .toArray()
  return flags.length === 0 ? '' : `; a nested field can be the key: ${flags.join(' or ')}`
}
