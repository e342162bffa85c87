/** Calls a server, and checks each response against the server's own OpenAPI document. */
import assert from 'node:assert/strict'
import { Ajv } from 'ajv'
import type { ServerProcess } from '../process/server-process.ts'

type Responses = Record<number, { readonly content?: Record<string, { readonly schema: object }> }>
type OpenApi = {
  readonly paths: Record<string, Record<string, { readonly responses: Responses }>>
  readonly components: object
}

/** The document lets objects gain fields, for later releases. This release may send only those that it declares. */
function closed(_name: string, value: { type?: unknown; properties?: unknown } | null): unknown {
  return value?.type === 'object' && value.properties ? { additionalProperties: false, ...value } : value
}

const patternOf = (path: string): RegExp =>
  new RegExp(`^${path.replace('{key}', '[^?]+').replace(/\{\w+\}/g, '[^/?]+')}(\\?|$)`)

export class DocumentedApi {
  /** Sent with each request. */
  readonly headers: Record<string, string> = {}
  readonly #ajv = new Ajv({ strict: false, allErrors: true, validateSchema: false, code: { optimize: false } })
  readonly #server: ServerProcess
  readonly #document: OpenApi

  static async of(server: ServerProcess): Promise<DocumentedApi> {
    const { body } = await server.request('GET', '/openapi.json')
    return new DocumentedApi(server, JSON.parse(body.toString(), closed))
  }

  constructor(server: ServerProcess, document: OpenApi) {
    this.#server = server
    this.#document = document
  }

  /** Returns the JSON of the response. Fails unless the response has this status, and matches its schema. */
  async call<Json>(method: string, target: string, fields?: unknown, expected = 200): Promise<Json> {
    const sent = fields === undefined ? undefined : JSON.stringify(fields)
    const headers = { ...this.headers, ...(sent && { 'Content-Type': 'application/json' }) }
    const response = await this.#server.request(method, target, sent, headers)
    const what = `${method} ${target}: ${response.body.subarray(0, 500)}`
    assert.equal(response.status, expected, what)
    const { paths, components } = this.#document
    const path = Object.keys(paths).find((each) => patternOf(each).test(target))
    const { content } = paths[path!]![method.toLowerCase()]!.responses[expected]!
    const validate = this.#ajv.compile({ ...content![String(response.headers['content-type'])]!.schema, components })
    const json = JSON.parse(response.body.toString())
    validate(json)
    const faults = validate.errors?.map((each) => `${each.instancePath} ${each.message} ${JSON.stringify(each.params)}`)
    assert.equal(faults, undefined, `${faults?.join('\n')}\n${what}`)
    return json
  }
}
