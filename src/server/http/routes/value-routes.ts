/** Declares the routes of single keys. Their handlers are in key-routes.ts, which the fast path also calls. */

import { integer, listOf, named, objectOf, partial, text } from '../../../base/json-schema.ts'
import { type Route, readErrors, writeErrors } from '../route.ts'
import { keyParameters } from '../schemas/query.ts'
import { base64, binary, editMembers } from '../schemas/schemas.ts'
import { handleKey } from './key-routes.ts'

const path = '/v1/kv/{bucket}/{key}'
/**
 * A value has any content type. Some generators of clients take the first one, which must then be
 * bytes. They would prefer `application/json` to it and encode all bytes as JSON, so the wildcard
 * stands for JSON too. Other generators accept the bodies of all listed types.
 */
const anyBytes = {
  'application/octet-stream': binary,
  '*/*': { description: 'A value of any content type, such as JSON' },
}
const totals = { 'application/json': editMembers.increment }
const siblings = named(
  'Siblings',
  listOf(objectOf({ value64: base64, contentType: text, ...partial({ expiresAtMs: integer, modifiedAtMs: integer }) })),
)
const versionHeaders = [
  'ETag',
  'Sunwise-Context',
  'Sunwise-Siblings',
  'Sunwise-Acks',
  'Sunwise-Degraded',
  'Sunwise-Linearizable',
  'Sunwise-Receipt',
] as const
const valueHeaders = [...versionHeaders, 'Sunwise-Expires', 'Sunwise-Modified'] as const
const changedHeaders = [...valueHeaders, 'Sunwise-Existed', 'Sunwise-Hedged'] as const
const degradedChange = {
  description: 'Changed, but degraded: fewer than a majority of the replicas took part. The body is as with 200 or 204',
  headers: changedHeaders,
  content: anyBytes,
}
const writeHeaders = ['Sunwise-Context', 'If-Match', 'If-None-Match', 'Idempotency-Key'] as const

const getKey: Route = {
  operationId: 'getKey',
  method: 'GET',
  path,
  access: 'read',
  summary: 'Reads a value',
  query: keyParameters.get,
  headers: ['If-Match', 'If-None-Match'],
  responses: {
    200: { description: 'The value', headers: valueHeaders, content: anyBytes },
    204: { description: 'The key has a value, which values=0 leaves out', headers: valueHeaders },
    300: {
      description: 'The key has siblings: all their values, the deterministic winner first',
      headers: valueHeaders,
      content: { 'application/json': siblings },
    },
    304: { description: 'The ETag of the key matches If-None-Match', headers: versionHeaders },
  },
  errors: [...readErrors, 'NOT_FOUND', 'PRECONDITION_FAILED'],
  handle: handleKey,
}

export const valueRoutes: readonly Route[] = [
  getKey,
  { ...getKey, operationId: 'headKey', method: 'HEAD', summary: 'Reads only the headers of a value' },
  {
    operationId: 'putKey',
    method: 'PUT',
    path,
    access: 'write',
    summary: 'Writes the body as the value',
    query: keyParameters.put,
    headers: [...writeHeaders, 'Content-Type', 'Prefer'],
    streamedBody: anyBytes,
    responses: {
      200: {
        description: 'Written; the body is the value, because of Prefer: return=representation',
        headers: [...changedHeaders, 'Preference-Applied'],
        content: anyBytes,
      },
      202: {
        description:
          'Written, but degraded: fewer than a majority of the replicas have it. The body is as with 200 or 204',
        headers: [...changedHeaders, 'Preference-Applied'],
        content: anyBytes,
      },
      204: { description: 'Written', headers: changedHeaders },
    },
    errors: [...writeErrors, 'BAD_TTL', 'VALUE_TOO_LARGE', 'UNSUPPORTED_MEDIA_TYPE'],
    handle: handleKey,
  },
  {
    operationId: 'changeKey',
    method: 'POST',
    path,
    access: 'write',
    summary: 'Changes a key of a strong or merging bucket, as the parameters say. With only ttl, sets a new expiry',
    query: keyParameters.post,
    headers: writeHeaders.filter((name) => name !== 'Sunwise-Context'),
    responses: {
      200: {
        description: 'Changed; the body is the value that was computed',
        headers: changedHeaders,
        content: anyBytes,
      },
      202: degradedChange,
      204: { description: 'Changed', headers: changedHeaders },
    },
    errors: [...writeErrors, 'BAD_TTL', 'NOT_FOUND', 'WRONG_TYPE'],
    handle: handleKey,
  },
  {
    operationId: 'editKey',
    method: 'PATCH',
    path,
    access: 'write',
    summary: 'Changes members of a set or fields of a map, in a merging bucket',
    query: keyParameters.edit,
    streamedBody: { 'application/json': named('Changes', objectOf(partial(editMembers))) },
    responses: {
      200: {
        description: 'Changed; the body has the totals of the fields that were incremented',
        headers: changedHeaders,
        content: totals,
      },
      202: { ...degradedChange, content: totals },
      204: { description: 'Changed', headers: changedHeaders },
    },
    errors: [...writeErrors, 'BAD_TTL', 'NEEDS_MERGING_BUCKET', 'WRONG_TYPE', 'VALUE_TOO_LARGE'],
    handle: handleKey,
  },
  {
    operationId: 'deleteKey',
    method: 'DELETE',
    path,
    access: 'write',
    summary: 'Deletes a key. Deleting an absent key succeeds',
    query: keyParameters.delete,
    headers: writeHeaders,
    responses: {
      202: {
        description: 'Deleted, but degraded: fewer than a majority of the replicas have the delete',
        headers: [...versionHeaders, 'Sunwise-Existed', 'Sunwise-Hedged'],
      },
      204: {
        description: 'Deleted, or the key did not exist',
        headers: [...versionHeaders, 'Sunwise-Existed', 'Sunwise-Hedged'],
      },
    },
    errors: writeErrors,
    handle: handleKey,
  },
]
