/**
 * Draws pipelines of HTTP requests for the fuzzer: plain ones, every known form of request
 * smuggling, and random mutations of both. All texts are Latin-1, so a character is a byte.
 */
import type { SeededRandom } from '../../../src/base/seeded-random.ts'

/** The parts of a request. A variation changes them in place. */
type Draft = { method: string; target: string; version: string; fields: string[]; body: string; lineEnd: string }

type Variation = (draft: Draft, random: SeededRandom) => void

const textOf = ({ method, target, version, fields, body, lineEnd }: Draft): string =>
  [`${method} ${target} ${version}`, ...fields, '', body].join(lineEnd)

const chunkOf = (data: string, extension = ''): string => `${data.length.toString(16)}${extension}\r\n${data}\r\n`
export const chunked = (data: string): string => `${data === '' ? '' : chunkOf(data)}0\r\n\r\n`

/** A request that a parser with other boundaries would find inside of a body or a field. */
function hidden(random: SeededRandom): string {
  const head = `/v1/kv/default/hidden${random.below(3)} HTTP/1.1\r\nHost: localhost\r\n`
  return random.pick([`DELETE ${head}\r\n`, `GET ${head}\r\n`, `PUT ${head}Content-Length: 1\r\n\r\nh`])
}

function bodyOf(random: SeededRandom): string {
  if (random.chance(1, 3)) return random.pick(['', '\r\n', '0\r\n\r\n', 'x']) + hidden(random)
  const bytes = Buffer.alloc(random.chance(1, 100) ? random.below(20_000) : random.below(12))
  random.fill(bytes)
  return bytes.toString('latin1')
}

function add(draft: Draft, random: SeededRandom, ...fields: string[]): void {
  for (const field of fields) draft.fields.splice(random.below(draft.fields.length + 1), 0, field)
}

/** Replaces the body, and the fields that say where it ends. */
function frame(draft: Draft, random: SeededRandom, body: string, ...fields: string[]): void {
  draft.fields = draft.fields.filter((field) => !/^content-length:/i.test(field))
  draft.body = body
  add(draft, random, ...fields)
}

// biome-ignore format: a table
const lengthFields = (length: number): string[] => [
  ...[`+${length}`, `-${length}`, `0${length}`, `${'0'.repeat(30)}${length}`, `${length} `, `\t${length}\t`, '', ' '],
  ...[`${length}, ${length}`, `${length},0`, `0 ${length}`, `0x${length.toString(16)}`, `${length}.0`, `${length}e0`],
  ...[`${length};a`, `"${length}"`, `${length}\0`, `\v${length}`, `\f${length}`, `\xa0${length}`, `\r\n ${length}`],
  ...[2n ** 31n, 2n ** 32n, 2n ** 53n, 2n ** 64n].map((wrap) => String(wrap + BigInt(length))),
].map((value) => `Content-Length: ${value}`).concat(disguised('Content-Length', String(length)))

// biome-ignore format: a table
const codingFields = [
  ...['chunked', 'Chunked', '\tchunked', 'chunked ', 'xchunked', 'chunked, identity', 'identity', 'identity, chunked'],
  ...['gzip, chunked', 'chunked, chunked', '"chunked"', ',chunked', 'chunked,', '\vchunked', 'chunked\0', ''],
  ...['\r\n chunked', 'chunked;a=b', 'chun\x6bed\xff'],
].map((value) => `Transfer-Encoding: ${value}`).concat(disguised('Transfer-Encoding', 'chunked'))

/** Returns spellings of a field that some parsers recognize and others do not. */
// biome-ignore format: a table
function disguised(name: string, value: string): string[] {
  const field = `${name}: ${value}`
  return [
    field.toLowerCase(), field.toUpperCase(), `${name}:${value}`, `${name} : ${value}`, `${name}\t: ${value}`,
    ` ${field}`, `\t${field}`, `${name}\r\n : ${value}`, `${name}\0: ${value}`, `${name}x: ${value}`, `x${field}`,
    `${name}:: ${value}`, `${name} ${value}`, `${name.slice(0, -1)}: ${value}`,
    // A parser that sets bit 5 to ignore case takes a CR for a hyphen.
    field.replace('-', '\r'), field.replace('-', '_'), field.replace('-', '\xad'),
    ...['\n', '\r', '\r\r\n', '\n\r', '\r\n ', '\0', '\x85', '\n\n', '\r\n\n'].map((end) => `X-A: b${end}${field}`),
  ]
}

// biome-ignore format: a table
const validFields = [
  'Accept: */*', 'User-Agent: a/1 (b; c)', 'Accept-Encoding: gzip, br', 'X-Forwarded-For: 10.0.0.1', 'X-Empty:',
  'Connection: keep-alive', 'connection: Keep-Alive', 'Content-Type: text/plain', 'content-type:a/b; c="d" \t',
  'If-Match: *', 'If-None-Match: *', 'If-Match: "0000000000000001"', 'If-None-Match:\t"a", W/"b" ',
  'Sunwise-Context: AAAAAAAAAAA', 'Prefer: return=representation',
  'Content-Encoding: identity', 'Origin: http://localhost', 'Sec-Fetch-Site: same-origin', "!#$%&'*+-.^_`|~: a",
]

// biome-ignore format: a table
const oddFields = [
  ...['close', 'Close', 'keep-alive, close', 'close, keep-alive', 'keep-alive, TE', 'Upgrade', 'Content-Length', '']
    .flatMap((value) => [`Connection: ${value}`, `Proxy-Connection: ${value}`]),
  'Upgrade: websocket', 'Connection: upgrade\r\nUpgrade: h2c', 'Expect: 100-continue', 'Expect: y 100-continue',
  'Expect:', 'TE: trailers', 'Trailer: Content-Length', 'Host: localhost', 'Host: evil.example', 'Host:',
  'Origin: http://evil.example', 'Sec-Fetch-Site: cross-site', 'Content-Encoding: gzip', 'Content-Range: bytes 0-0/2',
  'Content-Type: a/\xe4', 'Content-Type:', 'Authorization: Bearer x', 'Sunwise-Context: *', ': a', 'a', ' ', '\t',
  'X-A: a\x7fb', 'X-A: \x01', 'X-A: \xff\x80', 'X-\xe4: a', 'X(A): b', 'X-A: a\r\n\tb', '__proto__: a',
]

/** Several spellings of a few keys. */
const keys = ['a', '%61', 'YQ?key64=1', 'b', 'b/c', 'b%2Fc', 'd+e', '%00%ff']
const queries = ['r=1', 'w=all', 'ttl=30s', 'timeout=9s', 'siblings=all', 'receipt=1', 'w=0', 'x', '']

// biome-ignore format: a table
const variations: readonly Variation[] = [
  // CL.TE and TE.CL: the two fields end the body at different places.
  (draft, random) => {
    const body = `0\r\n\r\n${hidden(random)}`
    frame(draft, random, body, `Content-Length: ${body.length}`, random.pick(codingFields))
  },
  (draft, random) => {
    const body = chunked(hidden(random))
    frame(draft, random, body, `Content-Length: ${body.indexOf('\n') + 1}`, random.pick(codingFields))
  },
  (draft, random) => frame(draft, random, chunked(bodyOf(random)), random.pick(codingFields)),
  (draft, random) => frame(draft, random, chunked(bodyOf(random)), 'Transfer-Encoding: chunked'),
  // Chunk extensions, trailers, and odd chunks.
  (draft, random) => {
    const data = `x${bodyOf(random)}`
    const extension = random.pick(['', ';a', ';a=b', ';a="b\r\n"', ';a\nb', ' ', ';', '\r', ';a="\\""'])
    const trailer = random.pick(['', 'A: b\r\n', 'Content-Length: 5\r\n', 'If-Match: *\r\n', 'a\r\n', hidden(random)])
    const first = random.pick(['', '', '', '0', '0x', '+', '-', ' ', '1000000000000000']) + chunkOf(data, extension)
    const last = random.pick(['0', '0', '000', '0;a'])
    frame(draft, random, `${first}${last}\r\n${trailer}\r\n`, 'Transfer-Encoding: chunked')
  },
  // Odd, repeated, wrong and missing lengths, also on a GET or DELETE.
  (draft, random) => {
    const body = hidden(random)
    frame(draft, random, body, random.pick(lengthFields(body.length)))
  },
  (draft, random) => {
    const body = hidden(random)
    const other = random.pick([0, body.length])
    const second = random.chance(1, 2) ? `Content-Length: ${other}` : random.pick(lengthFields(other))
    frame(draft, random, body, `Content-Length: ${random.pick([0, body.length])}`, second)
  },
  (draft, random) => {
    const body = bodyOf(random)
    frame(draft, random, body, `Content-Length: ${Math.max(0, body.length + random.pick([0, 0, 0, -1, 1, -2, 2]))}`)
  },
  (draft, random) => frame(draft, random, random.pick(['', hidden(random)])),
  (draft, random) => add(draft, random, random.pick(oddFields)),
  (draft, random) => add(draft, random, random.pick(oddFields), random.pick(validFields)),
  (draft, random) => add(draft, random, random.pick(draft.fields.concat('A: b'))),
  // Large heads. A parser that keeps only the first fields may miss the length after them.
  (draft, random) => {
    const bytes = random.pick([random.between(8000, 8200), 15_000, 17_000])
    const many = Array(random.pick([98, 99, 100, 1100, 2100])).fill('a:').join('\r\n')
    if (random.chance(1, 4)) draft.fields.unshift(random.pick([`X-A: ${'a'.repeat(bytes)}`, many]))
  },
  (draft) => { draft.fields = draft.fields.filter((field) => !field.startsWith('Host')) },
  (draft, random) => { draft.lineEnd = random.pick(['\n', '\r', '\r\r\n', '\n\r', ' \r\n']) },
  (draft, random) => {
    draft.version = random.pick(['HTTP/1.0', 'HTTP/1.0', 'HTTP/0.9', 'HTTP/2.0', 'HTTP/1.2', 'HTTP/1.10', 'http/1.1', 'RTSP/1.0', ''])
    if (random.chance(1, 2)) add(draft, random, 'Connection: keep-alive')
  },
  (draft, random) => {
    const { method } = draft
    draft.method = random.pick([
      'HEAD', 'HEAD', 'POST', 'OPTIONS', 'CONNECT', 'PRI', 'GETS', method.toLowerCase(), `${method} `, `${method}\t`,
      ...['\r\n', '\r\n\r\n', '\n', '\r', ' ', '\0'].map((prefix) => prefix + method),
    ])
  },
  (draft, random) => {
    const { target } = draft
    draft.target = random.pick([
      '/healthz', '/v1/kv/default', '/v1/kv/default/', '/v1/kv/none/a', '/v1/kv/def%61ult/a', '/v1/kv//a', '*',
      `http://localhost${target}`, `/${target}`, target.toUpperCase(),
      ...['#a', '%', '%0d%0a', '\t', ' a', '\0', '\x7f', '\xff', '\r', '\n', ' HTTP/1.1', '?', '"<>\\^`{|}'].map((end) => target + end),
    ])
  },
]

function requestOf(random: SeededRandom, oddPercent: number): string {
  const method = random.pick(['GET', 'GET', 'PUT', 'PUT', 'DELETE'])
  let target = `/v1/kv/default/${random.pick(keys)}`
  if (random.chance(1, 8)) target += `${target.includes('?') ? '&' : '?'}${random.pick(queries)}`
  const draft: Draft = { method, target, version: 'HTTP/1.1', fields: ['Host: localhost'], body: '', lineEnd: '\r\n' }
  if (method === 'PUT') {
    const body = bodyOf(random)
    frame(draft, random, body, `Content-Length: ${body.length}`)
  }
  while (random.chance(1, 3)) add(draft, random, random.pick(validFields))
  if (!random.chance(oddPercent, 100)) return textOf(draft)
  if (random.chance(1, 4)) return mutated(textOf(draft), random)
  do random.pick(variations)(draft, random)
  while (random.chance(1, 5))
  return random.chance(1, 10) ? mutated(textOf(draft), random) : textOf(draft)
}

/** Inserts, replaces, removes or repeats a few bytes. */
function mutated(text: string, random: SeededRandom): string {
  const at = random.below(Math.min(text.length, 300))
  const inserted = random.pick([
    '',
    random.pick([...'\r\n\0\t :,;0%', '\r\n']),
    String.fromCharCode(random.below(256)),
    String.fromCharCode(text.charCodeAt(at) ^ (1 << random.below(8))),
    text.slice(at, at + random.below(40)),
  ])
  const result = text.slice(0, at) + inserted + text.slice(at + random.pick([0, 1, 1, 2]))
  return random.chance(1, 4) && result !== '' ? mutated(result, random) : result
}

/** Returns the requests of one connection. Most are plain, because an error ends a connection. */
export function pipelineOf(random: SeededRandom): string[] {
  const count = random.between(1, 8)
  return Array.from({ length: count }, (_, index) => requestOf(random, index >= count - 2 ? 65 : 15))
}

/** Returns one pipeline for each odd field, so that even a short run has them all. */
export function knownPipelines(random: SeededRandom): string[][] {
  const body = chunked(hidden(random))
  const put = (...fields: string[]): string[] => [
    ['PUT /v1/kv/default/a HTTP/1.1', 'Host: localhost', ...fields, '', body].join('\r\n'),
    requestOf(random, 0),
  ]
  return [
    ...lengthFields(body.length).flatMap((field) => [put(field), put('Content-Length: 0', field)]),
    ...codingFields.flatMap((field) => [put(field), put(`Content-Length: ${body.indexOf('\n') + 1}`, field)]),
    ...oddFields.map((field) => put(`Content-Length: ${body.length}`, field)),
  ]
}

/** Splits bytes as a network might: not at all, at a few places, or into tiny pieces. */
export function randomPieces(text: string, random: SeededRandom): Buffer[] {
  const bytesMax = Math.ceil(text.length / random.pick([0.01, 0.01, 1, 1, 2, 4, 4, 40]))
  const pieces: Buffer[] = []
  for (let start = 0; start < text.length; start += pieces.at(-1)!.length) {
    pieces.push(Buffer.from(text.slice(start, start + random.between(1, bytesMax)), 'latin1'))
  }
  return pieces
}
