/** The stored values of a merging bucket (merging/state-codec.ts). Clients neither send nor see it. */
export const mergingContentType = 'application/vnd.sunwise.merging-state'

/**
 * Content types by code. The codes are stored on disk and sent to peers: only append.
 * Code 0 is the default. Code 1 means that the type is stored as text.
 */
export const ContentTypes: readonly string[] = [
  'application/octet-stream',
  '',
  'text/plain',
  'text/plain; charset=utf-8',
  'text/plain;charset=UTF-8',
  'application/json',
  'application/json; charset=utf-8',
  'text/html',
  'text/html; charset=utf-8',
  'text/css',
  'application/xml',
  'application/msgpack',
  'application/cbor',
  'application/x-www-form-urlencoded',
  'application/protobuf',
  'image/png',
  'image/jpeg',
  'image/webp',
  'image/svg+xml',
  'application/pdf',
  'application/gzip',
  'application/x-ndjson',
  'application/vnd.sunwise.hash+json',
  'application/vnd.sunwise.set+json',
  mergingContentType,
]
/** The types of values that were given as bytes, as a string, and as any other JSON value. */
export const DefaultType = {
  bytes: 'application/octet-stream',
  text: 'text/plain; charset=utf-8',
  json: 'application/json',
} as const

export const contentTypeSpelledOut = 1
/** The annotation lets a bundler drop the table from an application that only connects. */
const codeOfType = /* @__PURE__ */ codesByType()

function codesByType(): ReadonlyMap<string, number> {
  const pairs = ContentTypes.map((type, code) => [type, code] as const)
  return new Map(pairs.filter(([, code]) => code !== contentTypeSpelledOut))
}

/** Returns the code of a content type, or `contentTypeSpelledOut` if it has none. */
export function contentTypeCodeOf(type: string): number {
  return codeOfType.get(type) ?? contentTypeSpelledOut
}
