import { type Dataset, isWriteOfMix, keyText } from './dataset.ts'
import type { RequestSource } from './socket-load.ts'

export function httpRequest(method: string, path: string, body?: Uint8Array, token?: string): Uint8Array {
  const lines = [`${method} ${path} HTTP/1.1`, 'Host: 127.0.0.1']
  if (token !== undefined) lines.push(`Authorization: Bearer ${token}`)
  if (body !== undefined) lines.push('Content-Type: application/octet-stream', `Content-Length: ${body.length}`)
  return Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\n\r\n`), body ?? Buffer.alloc(0)])
}

const pathOf = (index: number, bucket: string): string => `/v1/kv/${bucket}/${keyText(index)}`

export function httpGets(data: Dataset, token?: string, bucket = 'default'): Uint8Array[] {
  return Array.from(data.sample, (index) => httpRequest('GET', pathOf(index, bucket), undefined, token))
}

export function httpPuts(data: Dataset, token?: string, bucket = 'default'): Uint8Array[] {
  return Array.from(data.sample, (index) => httpRequest('PUT', pathOf(index, bucket), data.value(index), token))
}

export function httpIncrements(data: Dataset, token?: string, bucket = 'default'): Uint8Array[] {
  const body = new Uint8Array(0)
  return Array.from(data.sample, (index) => httpRequest('POST', `${pathOf(index, bucket)}?increment=1`, body, token))
}

/** Returns an increment of one key, which is not in `data`. */
export function httpHotIncrements(_data: Dataset, token?: string, bucket = 'default'): Uint8Array[] {
  return [httpRequest('POST', `/v1/kv/${bucket}/counter?increment=1`, new Uint8Array(0), token)]
}

/** Returns puts of keys that are not in `data`. No key is used twice. */
export function httpNewPuts(data: Dataset, token?: string, bucket = 'default'): RequestSource {
  let index = data.count
  return () => httpRequest('PUT', pathOf(index, bucket), data.value(index++), token)
}

/** Returns the request of the mix for record `index`. The number of the `call` decides whether it writes. */
export function httpMixRequest(data: Dataset, index: number, call: number, token?: string): Uint8Array {
  const path = pathOf(index, 'default')
  if (isWriteOfMix(call)) return httpRequest('PUT', path, data.value(index), token)
  return httpRequest('GET', path, undefined, token)
}

export function httpMix(data: Dataset, token?: string): Uint8Array[] {
  return Array.from(data.sample, (index, call) => httpMixRequest(data, index, call, token))
}

/** Returns gets and puts in turn. */
export function httpGetsAndPuts(data: Dataset): Uint8Array[] {
  const puts = httpPuts(data)
  return httpGets(data).flatMap((get, index) => [get, puts.at(-1 - index)!])
}
