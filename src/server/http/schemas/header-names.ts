/** The headers that routes declare, with their descriptions for the OpenAPI document. */

export const requestHeaders = {
  'Sunwise-Context':
    'Causal context from an earlier response. The write replaces only the versions that it covers. ' +
    'A stale context does not fail the write',
  'If-Match':
    'The request applies only if the key, the bucket, the user or the cluster has one of these etags. A write of a key needs a strong bucket',
  'If-None-Match':
    'A read returns 304 if the key has one of these etags. A write supports only *, which requires that the key has no value, or that the bucket or the user does not exist. A write of a key needs a strong bucket',
  'Idempotency-Key':
    'For 10 minutes, an equal request with this text gets the first response, and any other to the same tag or key gets 422. 1 to 255 visible ASCII characters. Needs a strong bucket',
  'Sunwise-Quorum':
    'With the value required, a node that lacks a quorum for any key refuses the request with NO_QUORUM, and changes nothing',
  'Sunwise-Store': 'Id of a store. A node of another store refuses the request with WRONG_STORE, and changes nothing',
  'Content-Type': 'Content type of the value; it is stored, and returned by reads',
  Prefer: 'return=representation makes a write return the value',
  Accept: 'application/x-ndjson returns one JSON object per line',
}
export type RequestHeaderName = keyof typeof requestHeaders

export const responseHeaders = {
  ETag:
    'Names the state of the key. In a strong bucket it has 32 hexadecimal digits and only grows. ' +
    'After a write that left siblings, it covers only the written version',
  'Sunwise-Context':
    'Causal context, opaque base64url; an absent key has one, too. Strong and merging buckets have none',
  'Sunwise-Siblings': 'Number of values of the key, if there is more than one',
  'Sunwise-Expires': 'When the value expires, in milliseconds since 1970',
  'Sunwise-Modified': 'When the value was written, in milliseconds since 1970',
  'Sunwise-Existed': '1 if the key had a value before the write, else 0. Missing after a put in an available bucket',
  'Sunwise-Hedged':
    '1 if several replicas of a merging bucket may have applied the write. It counts once, unless the client later ' +
    'sends the same writeId with a higher openFrom',
  'Sunwise-Acks': 'Replicas that responded in time, of those that hold the key',
  'Sunwise-Degraded': '1 if the level prefer-quorum went on without a majority of the replicas',
  'Sunwise-Linearizable': 'Only in strong buckets: 1 if the response reflects all earlier writes, else 0',
  'Sunwise-Receipt':
    'With receipt=1: JSON with acks, replicas, degraded, durable, epoch, siblings and linearizable. ' +
    'Also lists the nodes if there are several replicas',
  'Sunwise-Cursor': 'Where the scan continues. Missing on its last page',
  'Sunwise-Bucket': 'The consistency, conflict and id of the bucket. A bucket that is created again has another id',
  'Sunwise-Congested': '1 if other clients wait longer than usual, so that a scan should pause',
  'Sunwise-Listed': 'Number of rows that had to be read from several replicas',
  'Preference-Applied': 'The preference that was honoured',
  Location: 'The new bucket, relative to the URL of the request',
  'Sunwise-Request-Id': 'Id of the request in logs and problems',
}
export type ResponseHeaderName = keyof typeof responseHeaders
