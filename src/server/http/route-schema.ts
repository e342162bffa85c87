/** Turns the declaration of a route into fastify's schemas, and these into validators. */
import type { FastifySchemaCompiler } from 'fastify'
import { SunwiseError } from '../../base/errors.ts'
import { type ObjectSchema, objectOf, partial, type Schema, text } from '../../base/json-schema.ts'
import { Limits } from '../../config.ts'
import { bucketNameRule, isUserName, userNameRule } from '../../model/names.ts'
import { bucketNameOf } from './parsing/target.ts'
import type { Route } from './route.ts'
import { parseQuery, queryParameters } from './schemas/query.ts'

function userNameOf(segment: string): string {
  // Decodes only ASCII, because `decodeURIComponent` throws for a single byte above it. Any other
  // escape stays, and makes the name invalid.
  const name = segment.replace(/%[0-7][0-9a-f]/gi, decodeURIComponent)
  if (isUserName(name)) return name
  throw new SunwiseError('BAD_USER', `The name of the user is not ${userNameRule}`)
}

function tokenIdOf(segment: string): string {
  if (/^[0-9a-f]{16}$/.test(segment)) return segment
  throw new SunwiseError('BAD_USER', 'The id of a token has sixteen hexadecimal digits. See "sunwise token list"')
}

/** The parameters of paths. `parse` gets the raw segment. */
const pathParameters: Readonly<Record<string, { readonly schema: Schema; parse(segment: string): string }>> = {
  bucket: { schema: { ...text, description: bucketNameRule }, parse: bucketNameOf },
  name: { schema: { ...text, description: userNameRule }, parse: userNameOf },
  id: { schema: { ...text, description: 'The id of a token: sixteen hexadecimal digits' }, parse: tokenIdOf },
  compaction: { schema: { ...text, description: 'The id of a compaction' }, parse: (segment) => segment },
  key: {
    schema: {
      ...text,
      description: `1 to ${Limits.keyBytesMax} bytes, percent-encoded; the rest of the path, slashes included`,
    },
    // The key's encoding depends on the query, so the handler decodes it.
    parse: (segment) => segment,
  },
}

/** Returns the path of a route in the router's form. */
export function urlOf({ path }: Route): string {
  return path.replace('{key}', '*').replace(/\{(\w+)\}/g, ':$1')
}

/** Returns the schemas of a route's path and query. */
export function requestSchemaOf({ path, query = [], isProbe }: Route): {
  params: ObjectSchema
  querystring?: ObjectSchema
} {
  const params = [...path.matchAll(/\{(\w+)\}/g)].map(([, name]) => [name, pathParameters[name!]!.schema])
  const parameters = query.map((name) => [name, queryParameters.get(name)!.schema])
  return {
    params: objectOf(Object.fromEntries(params)),
    // A probe, such as a health check, accepts any query. Some load balancers add parameters to
    // bypass caches, and a refusal would make the node look unhealthy.
    ...(isProbe ? {} : { querystring: objectOf(partial(Object.fromEntries(parameters))) }),
  }
}

/**
 * Returns the validator of a path or a query. It replaces the raw text with parsed values, and uses
 * the same parsers as the fast path. So both paths accept the same requests.
 */
export const compileValidator: FastifySchemaCompiler<ObjectSchema> = ({ schema, httpPart }) => {
  const names = Object.keys(schema.properties)
  const parse = (raw: Readonly<Record<string, string>>): unknown =>
    httpPart === 'querystring'
      ? parseQuery(`?${raw['text'] ?? ''}`, 0, names)
      : Object.fromEntries(names.map((name) => [name, pathParameters[name]!.parse(raw[name === 'key' ? '*' : name]!)]))
  return (raw) => {
    try {
      return { value: parse(raw) }
    } catch (error) {
      return { error: error as Error }
    }
  }
}
