/** Splits the bytes that a connection received into responses, as strictly as a proxy would. */
import assert from 'node:assert/strict'

export type RawResponse = { readonly status: number; readonly head: string; readonly body: string }

/**
 * Returns the complete final responses in `text`, and the bytes after them. `methods` are those of
 * the requests, because the response to HEAD has no body.
 */
export function responsesIn(text: string, methods: readonly string[] = []): { responses: RawResponse[]; rest: string } {
  const responses: RawResponse[] = []
  let start = 0
  for (;;) {
    const headEnd = text.indexOf('\r\n\r\n', start)
    if (headEnd < 0) break
    const head = text.slice(start, headEnd + 2)
    const status = Number(/^HTTP\/1\.1 (\d{3}) [ -~]*\r\n(?:[\w-]+: [ -~]*\r\n)*$/.exec(head)?.[1])
    assert.ok(status >= 100, `This is not a response: ${JSON.stringify(head.slice(0, 300))}`)
    const hasBody = status >= 200 && status !== 204 && status !== 304 && methods[responses.length] !== 'HEAD'
    const [body, end] = hasBody ? bodyAt(text, headEnd + 4, head) : ['', headEnd + 4]
    if (end > text.length) break
    if (status >= 200) responses.push({ status, head, body })
    start = end
  }
  return { responses, rest: text.slice(start) }
}

/** Returns a body and its end. The end is beyond the text if the body is incomplete. */
function bodyAt(text: string, start: number, head: string): [body: string, end: number] {
  if (!/\r\ntransfer-encoding: chunked\r\n/i.test(head)) {
    const end = start + Number(/\r\ncontent-length: (\d+)\r\n/i.exec(head)?.[1] ?? text.length - start)
    return [text.slice(start, end), end]
  }
  let body = ''
  for (let at = start; ; ) {
    const lineEnd = text.indexOf('\r\n', at)
    if (lineEnd < 0) return [body, Number.POSITIVE_INFINITY]
    const length = Number.parseInt(text.slice(at, lineEnd), 16)
    assert.ok(length >= 0, 'A chunk has no length')
    body += text.slice(lineEnd + 2, lineEnd + 2 + length)
    at = lineEnd + length + 4
    if (length === 0) return [body, at]
  }
}
