/** Prepared HTTP requests for the sample of a dataset. */
import { type Dataset, keyText } from './dataset.ts'

export function httpRequest(method: string, path: string, body?: Uint8Array): Uint8Array {
  const lines = [`${method} ${path} HTTP/1.1`, 'Host: 127.0.0.1']
  if (body !== undefined) lines.push('Content-Type: application/octet-stream', `Content-Length: ${body.length}`)
  return Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\n\r\n`), body ?? Buffer.alloc(0)])
}

const pathOf = (index: number): string => `/v1/kv/default/${keyText(index)}`

export function httpGets(data: Dataset): Uint8Array[] {
  return Array.from(data.sample, (index) => httpRequest('GET', pathOf(index)))
}

export function httpPuts(data: Dataset): Uint8Array[] {
  return Array.from(data.sample, (index) => httpRequest('PUT', pathOf(index), data.value(index)))
}
