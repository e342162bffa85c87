/** Reads the small JSON bodies of administrative routes, and validates them against their schemas. */

import type { Ajv, ErrorObject } from 'ajv'
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import type { ObjectSchema } from '../../../base/json-schema.ts'
import { quote, suggest } from '../../../base/suggestion.ts'
import { ClusterLimits, ConnectionLimits } from '../../../config.ts'
import { packageRequire } from '../../../os/package-require.ts'
import { parseJson } from '../parsing/json-elements.ts'
import { mediaTypeOf } from '../parsing/request-fields.ts'
import type { NodeHttpRequest } from './node-request.ts'
import { checkBodyEncoding, collectBody } from './request-body.ts'

/** The largest body is that of a user: a list of buckets, and a few fields, for which 64 is ample. */
const limits = {
  bytesMax: ConnectionLimits.propertiesBytesMax,
  depthMax: ConnectionLimits.jsonDepthMax,
  membersMax: ClusterLimits.userBucketsMax + 64,
}

let ajv: Ajv | undefined

/** Loads ajv with the first body, because most threads never get one. It caches what it compiles. */
function loadAjv(): Ajv {
  const { Ajv } = packageRequire()('ajv') as typeof import('ajv')
  return new Ajv({ allErrors: true, meta: false, validateSchema: false, allowUnionTypes: true, keywords: ['x-error'] })
}

/** Returns the schema of a request body, which refuses unknown fields. */
export function bodySchema(properties: ObjectSchema['properties'], required: readonly string[] = []): ObjectSchema {
  return { type: 'object', properties, required, additionalProperties: false }
}

/** Returns the schemas of members of a response that a client may send back with what it has changed. */
export function ignored(members: ObjectSchema['properties']): ObjectSchema['properties'] {
  const description = 'as in a response. It is ignored'
  return Object.fromEntries(Object.entries(members).map(([name, { type }]) => [name, { type, description }]))
}

/** Returns an error that names the invalid field. It omits the value, which may be a password. */
function errorOf(schema: ObjectSchema, faults: readonly ErrorObject[]): SunwiseError {
  // A misspelled field causes two errors: unknown and missing. Prefer "unknown", which suggests the
  // right name.
  const { keyword, params, instancePath } = faults.find((each) => each.keyword === 'additionalProperties') ?? faults[0]!
  const refuse = (property: string, detail: string, code: ErrorCode = 'UNPROCESSABLE'): SunwiseError =>
    new SunwiseError(code, detail, { extra: { property: property.slice(0, 64) } })
  if (keyword === 'additionalProperties') {
    const name: string = params['additionalProperty']
    return refuse(
      name,
      `The body of this route has no field ${quote(name)}${suggest(name, Object.keys(schema.properties))}`,
    )
  }
  if (keyword === 'required') return refuse(params['missingProperty'], `The body needs ${params['missingProperty']}`)
  const [, name] = instancePath.split('/')
  if (name === undefined) return new SunwiseError('UNPROCESSABLE', 'The body must be a JSON object')
  const field = schema.properties[name]!
  return refuse(name, `The field ${name} is not ${field['description']}`, field['x-error'] as ErrorCode | undefined)
}

/**
 * Reads a JSON object, and passes it to `take` if it matches the schema. An empty body stands for
 * `{}`. A field's schema may name the code of its error in `x-error`.
 * @throws SunwiseError if the headers announce another kind of body
 */
export function readJsonBody(request: NodeHttpRequest, schema: ObjectSchema, take: (body: unknown) => void): void {
  checkBodyEncoding(request)
  if (request.hasBody && mediaTypeOf(request.fields.contentType) !== 'application/json') {
    throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', 'The body of this route must be application/json')
  }
  collectBody(request, limits.bytesMax, 'REQUEST_TOO_LARGE', (bytes) => {
    if (bytes.length === 0 && schema.required.length === 0) return take({})
    const body = bytes.length === 0 ? {} : parseJson(bytes, limits)
    ajv ??= loadAjv()
    const validate = ajv.compile(schema)
    if (!validate(body)) throw errorOf(schema, validate.errors!)
    take(body)
  })
}
