import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { type ErrorCode, ErrorTable, SunwiseError } from '../../src/base/errors.ts'
import type { ExitCode } from '../../src/cli/failure.ts'
import { writePeerPorts } from '../../src/cli/node/dev-ports.ts'
import { type Machinery, runCommandLine } from '../../src/cli/program.ts'
import type { RunningServer, ServerOptions } from '../../src/node/server.ts'
import { isLaterPage } from '../client/fake-scan.ts'
import { FakeServer } from '../client/fake-server.ts'
import { listen } from '../support/listen.ts'
import { fc } from '../support/property.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'
import { FakeTerminal } from './fake-terminal.ts'

const folder = temporaryDirectory()
// The default data directory is in the working directory, which may hold a cluster of `npm start`.
process.chdir(folder)

const noServer: Machinery = { startServer: () => assert.fail('The command must not start a server') }

type Run = { code: ExitCode; output: string; errors: string; terminal: FakeTerminal }

/** Runs one command line against `server`. */
async function run(
  server: FakeServer | undefined,
  words: readonly string[],
  prepare?: (terminal: FakeTerminal) => void,
): Promise<Run> {
  const terminal = new FakeTerminal()
  if (server !== undefined) terminal.environment['SUNWISE_ENDPOINT'] = server.origin
  prepare?.(terminal)
  const code = await runCommandLine(words, terminal, noServer)
  return { code, output: terminal.output, errors: terminal.errorText, terminal }
}

test('bucket delete asks for confirmation on a terminal', async () => {
  await using server = await FakeServer.start()
  server.buckets.set('old', new Map())
  const responded = (line: string): Promise<Run> =>
    run(server, ['bucket', 'delete', 'old'], (terminal) => {
      terminal.stdin = Object.assign(Readable.from([line]), { isTTY: true })
      Object.assign(terminal.stderr, { isTTY: true })
    })
  const refused = await responded('no\n')
  assert.equal(refused.code, 2)
  assert.match(refused.errors, /permanently deletes all keys of bucket "old"\. Type yes/)
  assert.ok(server.buckets.has('old'))
  assert.equal((await responded('yes\n')).code, 0)
  assert.ok(!server.buckets.has('old'))
})

test('put stores an argument as text, and standard input as bytes', async () => {
  await using server = await FakeServer.start()
  await run(server, ['put', 'argument', 'hello'])
  await run(server, ['put', 'input', '-'], (terminal) => {
    terminal.stdin = Readable.from([Buffer.from('hello')])
  })
  assert.deepEqual(
    ['argument', 'input'].map((key) => server.values.get(key)![0]!.contentType),
    ['text/plain; charset=utf-8', 'application/octet-stream'],
  )
})

test('put, get and delete handle any bytes and print no extra output', async () => {
  await using server = await FakeServer.start()
  const value = Buffer.from([0, 255, 10, 13])
  const put = await run(server, ['put', 'dir/kéy', '-'], (terminal) => {
    terminal.stdin = Readable.from([value])
  })
  assert.deepEqual([put.code, put.output, put.errors], [0, '', ''])
  const got = await run(server, ['get', 'dir/kéy'])
  assert.equal(got.code, 0)
  assert.deepEqual(got.terminal.outputBytes, value)
  const file = join(folder, 'value')
  writeFileSync(file, 'from a file')
  await run(server, ['put', '--key64', '_-8', '--file', file, '--ttl', '1h', '--content-type', 'text/plain'])
  assert.equal(server.values.get('\xff\xef')?.[0]?.value.toString(), 'from a file')
  const row = JSON.parse((await run(server, ['get', '--key64', '_-8', '-o', 'json'])).output)
  assert.deepEqual([row.key64, row.value, row.contentType, row.siblings], ['_-8', 'from a file', 'text/plain', 1])
  assert.ok(row.expiresAtMs > Date.now())
  assert.equal((await run(server, ['delete', 'dir/kéy'])).code, 0)
  const gone = await run(server, ['get', 'dir/kéy'])
  assert.deepEqual([gone.code, gone.output], [3, ''])
  assert.match(gone.errors, /There is no key "dir\/kéy" \(NOT_FOUND\)/)
})

test('get adds a newline after the value only on a terminal', async () => {
  await using server = await FakeServer.start()
  await run(server, ['put', 'k', 'v'])
  const onTerminal = await run(server, ['get', 'k'], ({ stdout }) => Object.assign(stdout, { isTTY: true }))
  assert.deepEqual([onTerminal.output, (await run(server, ['get', 'k'])).output], ['v\n', 'v'])
})

test('get, put and delete pass quorum and durability options to the server', async () => {
  await using server = await FakeServer.start()
  const queryOf = async (...words: string[]): Promise<string> => {
    assert.equal((await run(server, words)).code, 0, words.join(' '))
    return String(server.requests.at(-1)!.query)
  }
  assert.match(await queryOf('put', 'k', 'v', '--w', 'all', '--durability', 'os'), /w=all.*durability=os/)
  assert.match(await queryOf('get', 'k', '--r', '2'), /r=2/)
  assert.match(await queryOf('get', 'k', '--r', 'prefer-quorum'), /r=prefer-quorum/)
  assert.match(await queryOf('list', '--r', 'each'), /r=each/)
  assert.doesNotMatch(await queryOf('put', 'k', 'v'), /w=|durability/)
  assert.match(await queryOf('delete', 'k', '--w', 'one'), /w=one/)
  for (const words of [
    ['get', 'k', '--r', 'most'],
    ['put', 'k', 'v', '--w', '0'],
    ['delete', 'k', '--durability', 'paper'],
  ])
    assert.equal((await run(server, words)).code, 2, words.join(' '))
})

test('Words of other stores work: set, del, ls and keys', async () => {
  await using server = await FakeServer.start()
  assert.equal((await run(server, ['set', 'key', 'value'])).code, 0)
  for (const word of ['ls', 'keys']) assert.equal((await run(server, [word])).output, 'key\n')
  assert.equal((await run(server, ['del', 'key'])).code, 0)
  assert.equal(server.values.size, 0)
})

test('cluster has no command join', async () => {
  const { code, errors } = await run(undefined, ['cluster', 'join', '--no-such-flag'])
  assert.equal(code, 2)
  assert.match(errors, /unknown command 'join'/)
})

test('put requires exactly one source of its value', async () => {
  await using server = await FakeServer.start()
  for (const words of [
    ['put', 'k'],
    ['put', 'k', 'v', '--file', 'f'],
    ['put', '--key64', '!', 'v'],
    ['put', 'k', 'v', '--ttl', 'soon'],
    ['put', 'k', 'v', '--ttl', '5'],
    ['put', 'k', 'v', '--ttl', '0s'],
  ]) {
    assert.equal((await run(server, words)).code, 2, words.join(' '))
  }
  assert.equal((await run(server, ['put', 'k', '--file', join(folder, 'absent')])).code, 1)
  const huge = await run(server, ['put', 'k', '-'], (terminal) => {
    terminal.stdin = Readable.from(Array.from({ length: 17 }, () => Buffer.alloc(1024 * 1024)))
  })
  assert.match(huge.errors, /VALUE_TOO_LARGE/)
  assert.equal(server.values.size, 0)
})

test('put and delete pass preconditions and context on', async () => {
  await using server = await FakeServer.start()
  const receipt = JSON.parse((await run(server, ['put', 'k', 'v', '--if-none-match', '-o', 'json'])).output)
  assert.deepEqual([receipt.key, receipt.etag, receipt.receipt.acks], ['k', '1', 1])
  assert.equal((await run(server, ['put', 'k', 'v', '--if-none-match'])).code, 4)
  assert.equal((await run(server, ['put', 'k', 'v', '--if-match', '"1"', '--context', 'ctx'])).code, 0)
  assert.equal(server.requests.at(-1)!.headers['sunwise-context'], 'ctx')
  assert.equal((await run(server, ['delete', 'other', '--idempotency-key', 'job-1'])).code, 0)
  assert.equal(server.requests.at(-1)!.headers['idempotency-key'], 'job-1')
  assert.equal((await run(server, ['put', 'k', 'v', '--idempotency-key', 'a b'])).code, 2)
  const conflict = await run(server, ['delete', 'k', '--if-match', '7', '-o', 'json'])
  assert.equal(conflict.code, 4)
  const failure = JSON.parse(conflict.errors)
  assert.deepEqual([failure.code, failure.outcome, failure.etag], ['PRECONDITION_FAILED', 'none', '2'])
})

test('get fails for a key with siblings, and names --all, which prints all of them', async () => {
  await using server = await FakeServer.start()
  const sibling = (text: string) => ({ value: Buffer.from(text), contentType: 'a/b', etag: 'e' })
  server.values.set('k', [sibling('one'), sibling('two')])
  for (const format of ['text', 'json']) {
    const { output, code, errors } = await run(server, ['get', 'k', '-o', format])
    assert.deepEqual([output, code], ['', 4])
    assert.match(errors, /has 2 values \(siblings\).* --all.*HAS_SIBLINGS/)
  }
  const all = JSON.parse((await run(server, ['get', 'k', '--all'])).output)
  assert.deepEqual(
    all.values.map(({ value }: { value: string }) => value),
    ['one', 'two'],
  )
  assert.equal(all.context, 'ctx-e')
})

test('An argument that is not UTF-8 is refused: its original bytes are lost', async () => {
  await using server = await FakeServer.start()
  for (const command of [
    ['get', 'a\ufffd'],
    ['put', '\ufffd', 'v'],
    ['delete', '\ufffd'],
    ['list', '\ufffd'],
  ]) {
    const { code, errors } = await run(server, command)
    assert.equal(code, 2)
    assert.match(errors, /--key64/)
  }
  const { code, errors } = await run(server, ['put', 'k', 'caf\ufffd'])
  assert.equal(code, 2)
  assert.match(errors, /--file/)
  assert.equal(server.requests.length, 0)
})

test('list escapes keys and values that are unsafe for a terminal', async () => {
  await using server = await FakeServer.start()
  for (const key of ['a', 'line\nbreak', '\x1b[2J', '\xff']) {
    server.values.set(key, [{ value: Buffer.from(key === 'a' ? 'tab\there' : 'v'), contentType: 'a/b', etag: 'e' }])
  }
  const lines = (text: string): string[] => text.trimEnd().split('\n').sort()
  assert.deepEqual(lines((await run(server, ['list'])).output), ['"\\u001b[2J"', '"line\\nbreak"', 'a', 'base64url:_w'])
  assert.deepEqual((await run(server, ['list', 'a', '--values'])).output, 'a\t"tab\\there"\n')
  assert.equal(lines((await run(server, ['list', '--limit', '2'])).output).length, 2)
  const rows = lines((await run(server, ['list', '-o', 'json', '--values'])).output).map((line) => JSON.parse(line))
  assert.equal(rows.length, 4)
  assert.equal(rows.find(({ key }) => key === 'a').value, 'tab\there')
  // C1 controls, right-to-left text, a line separator, and an invisible character above 16 bits.
  const hidden = ['\x9b2J', 'exe.\u202egpj', 'a\u2028b', 'tag\u{e0041}', '\x7f', '\ufeffbom', 'x\u2066y']
  const unsafe = /(?!\n)\p{Cc}|[\u2028-\u202e\u2066\ufeff]|\u{e0041}/u
  server.values.clear()
  for (const key of [...hidden, 'plain ü 👩‍🚀']) {
    const latin1 = Buffer.from(key).toString('latin1')
    server.values.set(latin1, [{ value: Buffer.from(key), contentType: 'a/b', etag: 'e' }])
  }
  const escaped = (await run(server, ['list', '--values'])).output
  assert.doesNotMatch(escaped.replaceAll('\t', ''), unsafe)
  assert.ok(escaped.includes('plain ü 👩‍🚀\tplain ü 👩‍🚀\n'))
  const quoted = lines(escaped).flatMap((line) => (line.startsWith('"') ? [JSON.parse(line.split('\t')[0]!)] : []))
  assert.deepEqual(quoted.sort(), [...hidden].sort())
  for (const key of hidden) {
    for (const command of [
      ['get', key, '-o', 'json'],
      ['get', key, '--all'],
      ['get', `no ${key}`],
    ]) {
      const { output, errors } = await run(server, command)
      assert.doesNotMatch(output + errors, unsafe)
    }
  }
  assert.equal((await run(server, ['list', '--limit', '0'])).code, 2)
  assert.equal((await run(server, ['list', '-b', 'absent'])).code, 3)
})

test('Every error code makes the command exit with the exit code of the error table (slow)', async () => {
  await using server = await FakeServer.start()
  for (const code of Object.keys(ErrorTable) as ErrorCode[]) {
    server.intercept = (_, response) => {
      // This delay exceeds the deadline of the client, so the client does not retry.
      FakeServer.problem(response, code, {}, { 'retry-after': '600' })
      return true
    }
    const { code: exit, errors } = await run(server, ['put', 'k', 'v'])
    const { outcome, exit: expected } = ErrorTable[code]
    assert.equal(exit, expected, code)
    assert.match(errors, new RegExp(`${code}${outcome === 'none' ? '' : `, outcome ${outcome}`}`))
  }
})

test('A write that lost its connection exits with 6, and an unreachable server with 5 (slow)', async () => {
  const server = await FakeServer.start()
  server.intercept = (_, response) => {
    response.socket!.destroy()
    return true
  }
  assert.equal((await run(server, ['put', 'k', 'v'])).code, 6)
  const { origin } = server
  await server[Symbol.asyncDispose]()
  // Leaves time for all attempts. An attempt that is cut short would be a timeout.
  const { code, errors } = await run(undefined, ['get', 'k', '--endpoint', origin, '--timeout', '30s'])
  assert.equal(code, 5)
  assert.match(errors, /ECONNREFUSED.*Is the server running\?/)
})

test('Usage errors exit with 2 and a hint; help and version exit with 0', async () => {
  const usage: [string[], RegExp][] = [
    [['gte', 'k'], /unknown command 'gte'[\s\S]*Did you mean get\?/],
    [['start', '--shrads', '2'], /unknown option '--shrads'[\s\S]*Did you mean --shards\?/],
    [['get'], /missing required argument 'key'/],
    [['get', 'a', 'b'], /too many arguments/],
    [['get', 'k', '--output', 'xml'], /--output is "xml"; expected text or json/],
    [['get', 'k', '--config', '/nonexistent.json'], /Cannot read the configuration file/],
    [['start'], /start needs --data-dir/],
    [[], /Usage: sunwise/],
  ]
  for (const [words, message] of usage) {
    const { code, output, errors } = await run(undefined, words)
    assert.equal(code, 2, words.join(' '))
    assert.match(errors, message)
    assert.equal(output, '')
  }
  for (const words of [['--help'], ['get', '--help'], ['--version'], ['version']]) {
    const { code, output, errors } = await run(undefined, words)
    assert.deepEqual([code, errors], [0, ''], words.join(' '))
    assert.match(output, /.\n+$/)
  }
  const { version } = JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8'))
  assert.equal((await run(undefined, ['--version'])).output, `${version}\n`)
  assert.deepEqual(JSON.parse((await run(undefined, ['version', '-o', 'json'])).output).version, version)
})

test('Flags and environment override the configuration file, and its errors are reported', async () => {
  await using server = await FakeServer.start()
  server.buckets.set('fromfile', new Map())
  server.buckets.set('fromenv', new Map())
  const file = join(folder, 'sunwise.json')
  writeFileSync(file, JSON.stringify({ bucket: 'fromfile', output: 'json' }))
  const bucketOf = async (words: string[], environment: Record<string, string>): Promise<string> => {
    await run(server, ['put', 'k', 'v', ...words], (terminal) => Object.assign(terminal.environment, environment))
    return server.requests.at(-1)!.path
  }
  assert.equal(await bucketOf(['--config', file], {}), '/v1/kv/fromfile/k')
  assert.equal(await bucketOf([], { SUNWISE_CONFIG: file }), '/v1/kv/fromfile/k')
  assert.equal(await bucketOf(['--config', file], { SUNWISE_BUCKET: 'fromenv' }), '/v1/kv/fromenv/k')
  assert.equal(await bucketOf(['--config', file, '-b', 'default'], { SUNWISE_BUCKET: 'fromenv' }), '/v1/kv/default/k')
  writeFileSync(file, '{"buckt":"x"}')
  assert.match((await run(server, ['get', 'k', '--config', file])).errors, /Unknown key "buckt".*did you mean 'bucket'/)
  writeFileSync(file, '{')
  assert.equal((await run(server, ['get', 'k', '--config', file])).code, 2)
})

test('Errors are coloured on a terminal, unless NO_COLOR or FORCE_COLOR says otherwise', async () => {
  const errorsWith = async (isTTY: boolean, environment: Record<string, string>): Promise<string> => {
    const terminal = new FakeTerminal({ isTTY })
    Object.assign(terminal.environment, environment)
    await runCommandLine(['start'], terminal, noServer)
    return terminal.errorText
  }
  const red = '\u001b[31m'
  assert.ok((await errorsWith(true, {})).startsWith(red))
  assert.ok(!(await errorsWith(true, { NO_COLOR: '1' })).includes(red))
  assert.ok(!(await errorsWith(false, {})).includes(red))
  assert.ok((await errorsWith(false, { FORCE_COLOR: '1' })).startsWith(red))
})

test('import restores the bucket content that export wrote (slow)', async () => {
  await using source = await FakeServer.start()
  await using target = await FakeServer.start()
  const bytes = fc.uint8Array({ minLength: 1, maxLength: 30 })
  await fc.assert(
    fc.asyncProperty(fc.array(fc.tuple(bytes, bytes), { maxLength: 30 }), async (rows) => {
      source.values.clear()
      target.values.clear()
      for (const [key, value] of rows) {
        source.values.set(Buffer.from(key).toString('latin1'), [
          { value: Buffer.from(value), contentType: 'x/y', etag: '1' },
        ])
      }
      const exported = await run(source, ['export', '-'])
      assert.equal(exported.code, 0, exported.errors)
      const imported = await run(target, ['import', '-'], (terminal) => {
        terminal.stdin = Readable.from([exported.terminal.outputBytes])
      })
      assert.equal(imported.code, 0, imported.errors)
      const content = (server: FakeServer) =>
        [...server.values].map(([key, [first]]) => [key, first!.value.toString('latin1'), first!.contentType]).sort()
      assert.deepEqual(content(target), content(source))
    }),
    { numRuns: 20 },
  )
})

test('export creates its file only when it is complete', async () => {
  await using server = await FakeServer.start()
  for (let index = 0; index < 1001; index++)
    server.values.set(`k${index}`, [{ value: Buffer.from('v'), contentType: 'a/b', etag: '1' }])
  const file = join(folder, 'export.ndjson')
  server.intercept = (request, response) => {
    if (!isLaterPage(request.query)) return false
    FakeServer.problem(response, 'LOG_CORRUPT')
    return true
  }
  assert.equal((await run(server, ['export', file])).code, 1)
  assert.equal(existsSync(file) || existsSync(`${file}.part`), false)
  server.intercept = undefined
  const { code, output } = await run(server, ['export', file, '-o', 'json', '--prefix', 'k1'])
  assert.deepEqual([code, JSON.parse(output).records], [0, 112])
  assert.equal(readFileSync(file, 'utf8').trimEnd().split('\n').length, 112)
  server.values.set(
    's',
    [1, 2].map(() => ({ value: Buffer.from('v'), contentType: 'a/b', etag: '1' })),
  )
  assert.equal(JSON.parse((await run(server, ['export', '-', '--prefix', 's'])).output).siblings.length, 1)
})

test('export creates a file that only its owner can read', async () => {
  await using server = await FakeServer.start()
  const file = join(folder, 'private.ndjson')
  writeFileSync(`${file}.part`, 'left by an interrupted export', { mode: 0o644 })
  assert.equal((await run(server, ['export', file])).code, 0)
  assert.equal(statSync(file).mode & 0o777, 0o600)
})

test('import stores valid records, reports invalid lines and exits with an error', async () => {
  await using server = await FakeServer.start()
  const file = join(folder, 'mixed.ndjson')
  writeFileSync(
    file,
    '{"key":"a","value":"1"}\nrubbish\n{"key":"b","value":"2","expiresAtMs":1000000000000}\n{"key":"c","value":{"x":1}}\n',
  )
  const text = await run(server, ['import', file])
  assert.equal(text.code, 1)
  assert.match(text.errors, /line 2: is not JSON[\s\S]*2 records stored, 1 failed, 1 expired and deleted/)
  assert.deepEqual([...server.values.keys()], ['a', 'c'])
  const { code, output } = await run(server, ['import', file, '--overwrite', '-o', 'json'])
  const { read, stored, failed, expired, resumeAfter } = JSON.parse(output)
  assert.deepEqual([code, read, stored, failed, expired, resumeAfter], [1, 4, 2, 1, 1, 4])
  writeFileSync(file, 'x\n'.repeat(30))
  const many = await run(server, ['import', file])
  assert.equal(many.errors.match(/is not JSON/g)?.length, 10)
  assert.match(many.errors, /30 failed/)
})

test('import --key-field stores whole records of a JSON array', async () => {
  await using server = await FakeServer.start()
  const file = join(folder, 'cities.json')
  writeFileSync(file, '[{"name":"Vila","lat":"42.50"},\n {"name":"Ordino"}]')
  assert.equal((await run(server, ['import', file, '--key-field', 'name'])).code, 0)
  assert.equal(server.values.get('Vila')?.[0]?.value.toString(), '{"name":"Vila","lat":"42.50"}')
  assert.equal(server.values.get('Vila')?.[0]?.contentType, 'application/json')
  writeFileSync(file, '[{"name":"Vila"},')
  const cut = await run(server, ['import', file, '--key-field', 'name', '--overwrite'])
  assert.equal(cut.code, 1)
  assert.match(cut.errors, /cut short/)
})

test('import --skip resumes where an earlier import stopped', async () => {
  await using server = await FakeServer.start()
  const file = join(folder, 'resume.ndjson')
  const lines = Array.from({ length: 1_000 }, (_, index) => `{"key":"k${index}","value":"v"}`)
  writeFileSync(file, lines.join('\n'))
  let batches = 0
  server.intercept = ({ method }, response) => {
    if (method !== 'POST' || ++batches !== 3) return false
    FakeServer.problem(response, 'STORE_FULL')
    return true
  }
  const first = await run(server, ['import', file, '--concurrency', '1', '-o', 'json'])
  assert.equal(first.code, 5)
  const { resumeAfter, stored } = JSON.parse(first.output)
  assert.deepEqual([resumeAfter, stored], [500, 500])
  assert.match(first.errors, /--skip 500/)
  const second = JSON.parse((await run(server, ['import', file, '--skip', '500', '-o', 'json'])).output)
  assert.deepEqual([second.stored, server.values.size], [500, 1_000])
})

test('import finishes its batches in flight on SIGINT, and prints where to resume (slow)', async () => {
  await using server = await FakeServer.start()
  const file = join(folder, 'long.ndjson')
  writeFileSync(file, Array.from({ length: 50_000 }, (_, index) => `{"key":"k${index}","value":"v"}`).join('\n'))
  const terminal = new FakeTerminal()
  terminal.environment['SUNWISE_ENDPOINT'] = server.origin
  let batches = 0
  server.intercept = () => {
    if (++batches === 3) terminal.signal('SIGINT')
    return false
  }
  const code = await runCommandLine(['import', file, '-o', 'json'], terminal, noServer)
  assert.equal(code, 1)
  const { stored, resumeAfter } = JSON.parse(terminal.output)
  assert.equal(stored, server.values.size)
  assert.ok(stored >= resumeAfter && resumeAfter > 0 && resumeAfter < 50_000)
  assert.match(terminal.errorText, new RegExp(`--skip ${resumeAfter}`))
  assert.deepEqual([terminal.listenerCount, terminal.exitCodes], [0, []])
})

test('import keeps its memory bounded while the server is slow (slow)', async () => {
  await using server = await FakeServer.start()
  let produced = 0
  const source = new Readable({
    highWaterMark: 64 * 1024,
    read() {
      produced++
      this.push(produced > 400 ? null : `{"key":"k${produced}","value":"${'x'.repeat(100_000)}"}\n`)
    },
  })
  const ahead: number[] = []
  server.intercept = async () => {
    ahead.push(produced - server.values.size)
    return false
  }
  const { code } = await run(server, ['import', '-', '--concurrency', '2'], (terminal) => {
    terminal.stdin = source
  })
  assert.equal(code, 0)
  assert.equal(server.values.size, 400)
  // Two batches of 1 MiB in flight, one being filled, one chunk read ahead: about 40 records of 100
  // KB.
  assert.ok(Math.max(...ahead) < 60, `${Math.max(...ahead)} records read ahead`)
})

type Fake = { options: ServerOptions; calls: string[]; release: () => void }

/** A fake server that only records its calls. */
function fakeStart(fake: Fake, setup: Partial<RunningServer> = {}): Machinery {
  return {
    startServer: async (options) => {
      fake.options = options
      fake.calls.push('start')
      return {
        address: { host: '127.0.0.1', port: 4321 },
        redisAddress: options.redis && { host: '127.0.0.1', port: 4322 },
        nodeId: 'n1',
        shards: 2,
        recoveredRecords: 7,
        peerAddress: undefined,
        joined: Promise.resolve(),
        memberStatus: undefined,
        drain: async (graceMs) => {
          fake.calls.push(`drain ${graceMs}`)
          await new Promise<void>((resolve) => {
            fake.release = resolve
          })
        },
        close: async () => {
          fake.calls.push('close')
        },
        ...setup,
      }
    },
  }
}

test('start prints one ready line, drains on the first signal and exits on the second', async () => {
  const fake = { calls: [] as string[], release: () => {} } as Fake
  const terminal = new FakeTerminal()
  const words = [
    'start',
    '--data-dir',
    './d',
    '--http',
    '[::1]:0',
    '--memory',
    '512mb',
    '--shards',
    '2',
    '--durability',
    'os',
  ]
  const running = runCommandLine(
    [...words, '--drain-timeout', '3s', '--allowed-hosts', 'a,b'],
    terminal,
    fakeStart(fake),
  )
  await until('the command says that it is ready', () => terminal.output !== '')
  assert.match(
    terminal.output,
    /^sunwise \S+ ready http=http:\/\/127\.0\.0\.1:4321 data=\.\/d node=n1 shards=2 recovered=7 pid=\d+\n$/,
  )
  const { logger, onFatal, ...options } = fake.options
  assert.deepEqual(options, {
    directory: './d',
    http: { host: '::1', port: 0 },
    redis: undefined,
    redisBucket: undefined,
    shards: 2,
    memoryBytes: 512 * 1024 ** 2,
    durability: 'os',
    syncIntervalMs: 100,
    valueBytesMax: 1024 ** 2,
    compression: 'none',
    scrubBytesPerSecond: 4 * 1024 ** 2,
    repairBytesPerSecond: 0,
    slowRequestMs: 100,
    adminFile: undefined,
    tls: undefined,
    behindTlsProxy: false,
    insecure: false,
    allowedHosts: ['a', 'b'],
    salvage: false,
    warmUpMs: 0,
    cluster: undefined,
  })
  logger.emit('node.waiting', { reason: 'a line of the log' })
  assert.match(terminal.errorText, /Z WARN {2}- node.waiting: a line of the log\n/)
  assert.equal(typeof onFatal, 'function')
  terminal.signal('SIGTERM')
  await until('the server drains', () => fake.calls.includes('drain 3000'))
  assert.deepEqual(terminal.exitCodes, [])
  terminal.signal('SIGINT')
  assert.deepEqual(terminal.exitCodes, [1])
  fake.release()
  assert.equal(await running, 0)
  assert.deepEqual(fake.calls, ['start', 'drain 3000', 'close'])
  assert.equal(terminal.listenerCount, 0)
})

test('start reports that the node was removed from its cluster', async () => {
  const words = [
    'start',
    '--data-dir',
    './d',
    '--peer',
    '127.0.0.1:0',
    '--join',
    'b:7071',
    '--weight',
    '0.5',
    '--manual-join',
  ]
  for (const [memberStatus, output, expected] of [
    ['removed', 'text', / node=n1 peer=a:7071 member=removed shards=2 /],
    ['removed', 'json', /"peer":"a:7071","memberStatus":"removed"/],
    ['evicted', 'text', / peer=a:7071 member=evicted shards=2 /],
    ['forgotten', 'text', / peer=a:7071 member=forgotten shards=2 /],
    ['member', 'text', / node=n1 peer=a:7071 shards=2 /],
  ] as const) {
    const fake = { calls: [] as string[], release: () => {} } as Fake
    const terminal = new FakeTerminal()
    const machinery = fakeStart(fake, { memberStatus, peerAddress: 'a:7071' })
    const running = runCommandLine([...words, '-o', output], terminal, machinery)
    await until('the command says that it is ready', () => terminal.output !== '')
    assert.match(terminal.output, expected)
    const { openPeers: _, ...cluster } = fake.options.cluster!
    assert.deepEqual(cluster, {
      peerSecurity: { certificates: undefined, insecure: false },
      join: ['b:7071'],
      name: undefined,
      site: undefined,
      zone: '',
      weight: 0.5,
      isManualJoin: true,
      replaces: undefined,
    })
    fake.options.onFatal(new SunwiseError('CLOSED', 'The test is over'))
    await running
  }
})

test('start accepts member options only with --join or --peer, and those of a join only with --join', async () => {
  for (const [words, expected] of [
    [['--weight', '2'], /give --join or --peer, too/],
    [['--manual-join'], /give --join or --peer, too/],
    [['--peer', '127.0.0.1:0', '--manual-join'], /give --join, too/],
    [['--peer', '127.0.0.1:0', '--replaces', 'db3'], /give --join, too/],
  ] as const) {
    const fake = { calls: [] as string[], release: () => {} } as Fake
    const terminal = new FakeTerminal()
    assert.equal(await runCommandLine(['start', '--data-dir', './d', ...words], terminal, fakeStart(fake)), 2)
    assert.match(terminal.errorText, expected)
    assert.deepEqual(fake.calls, [])
  }
})

test('start exits with 1 and prints the error when the server fails', async () => {
  const fake = { calls: [] as string[], release: () => {} } as Fake
  const terminal = new FakeTerminal()
  const running = runCommandLine(['start', '--data-dir', './d', '-o', 'json'], terminal, fakeStart(fake))
  await until('the command says that it is ready', () => terminal.output !== '')
  const ready = JSON.parse(terminal.output)
  assert.deepEqual(
    [ready.event, ready.http, ready.port, ready.pid],
    ['ready', 'http://127.0.0.1:4321', 4321, process.pid],
  )
  fake.options.onFatal(new SunwiseError('WORKERS_FAILED', 'The storage of the shards failed 3 times'))
  assert.equal(await running, 1)
  assert.equal(JSON.parse(terminal.errorText.trim().split('\n').at(-1)!).code, 'WORKERS_FAILED')
  assert.deepEqual(fake.calls, ['start'])
})

test('start refuses inconsistent member settings before it starts a server', async () => {
  const refused: [string[], RegExp][] = [
    [['--advertise', 'a:1'], /give --join or --peer, too/],
    [['--peer-cert', 'c', '--peer-key', 'k', '--peer-ca', 'a'], /give --join or --peer, too/],
    [['--peer', '127.0.0.1:0', '--peer-cert', 'c', '--peer-key', 'k'], /must be used together: give all three/],
  ]
  for (const [words, why] of refused) {
    const terminal = new FakeTerminal()
    assert.equal(await runCommandLine(['start', '--data-dir', 'd', ...words], terminal, noServer), 2, words.join(' '))
    assert.match(terminal.errorText, why)
  }
})

test('start exits with the exit code of its error', async () => {
  for (const [code, expected] of [
    ['DIRECTORY_LOCKED', 1],
    ['ADDRESS_REFUSED', 2],
    ['ADDRESS_IN_USE', 1],
  ] as const) {
    const terminal = new FakeTerminal()
    const startServer = () => Promise.reject(new SunwiseError(code, 'no'))
    assert.equal(await runCommandLine(['start', '--data-dir', 'd'], terminal, { startServer }), expected)
    assert.match(terminal.errorText, new RegExp(code))
    assert.equal(terminal.output, '')
  }
})

test('dev has a default data directory and prints how to use the store', async () => {
  const fake = { calls: [] as string[], release: () => {} } as Fake
  const terminal = new FakeTerminal()
  const running = runCommandLine(['dev'], terminal, fakeStart(fake))
  await until('the command explains how to use the store', () => terminal.errorText.includes('Ctrl-C'))
  assert.equal(fake.options.directory, './data/dev')
  assert.match(terminal.errorText, /console +http:\/\/127\.0\.0\.1:4321\/\n/)
  assert.match(
    terminal.errorText,
    /curl -X PUT --data-binary 'hello' http:\/\/127\.0\.0\.1:4321\/v1\/kv\/default\/greeting/,
  )
  assert.match(terminal.errorText, /redis +redis-cli -u redis:\/\/127\.0\.0\.1:4322 incr visits\n/)
  assert.match(terminal.output, /:4321 redis=redis:\/\/127\.0\.0\.1:4322 data=/)
  assert.equal(terminal.output.split('\n').length, 2, 'stdout holds the ready line only')
  terminal.signal('SIGINT')
  await until('the server drains', () => fake.calls.includes('drain 10000'))
  fake.release()
  assert.equal(await running, 0)
})

test('dev with TLS prints examples that trust the authority beside the certificate', async () => {
  const fake = { calls: [] as string[], release: () => {} } as Fake
  const terminal = new FakeTerminal()
  const [ca, cert, key] = ['ca.pem', 'cert.pem', 'key.pem'].map((name) => join(folder, name))
  writeFileSync(ca!, '')
  const running = runCommandLine(['dev', '--tls-cert', cert!, '--tls-key', key!], terminal, fakeStart(fake))
  await until('the command explains how to use the store', () => terminal.errorText.includes('Ctrl-C'))
  for (const hint of [
    `curl --cacert ${ca} -X PUT`,
    `curl --cacert ${ca} -i https://`,
    `:4321 --ca ${ca} &&`,
    `redis-cli -u rediss://127.0.0.1:4322 --cacert ${ca} incr`,
  ])
    assert.ok(terminal.errorText.includes(hint), terminal.errorText)
  terminal.signal('SIGINT')
  await until('the server drains', () => fake.calls.includes('drain 10000'))
  fake.release()
  assert.equal(await running, 0)
})

test('dev --nodes refuses invalid options before it starts a server', async () => {
  const directory = join(folder, 'dev-cluster')
  const withSites = join(folder, 'dev-sites')
  for (const node of [join(directory, 'n1'), join(directory, 'n3'), join(withSites, 'n1')])
    mkdirSync(node, { recursive: true })
  writePeerPorts(withSites, [], ['east', 'west'])
  const refused: [string[], RegExp][] = [
    [['--nodes', '0'], /--nodes is "0"; expected a number from 1 to 9/],
    [['--nodes', '10'], /--nodes is "10"; expected a number from 1 to 9/],
    [['--nodes', 'two'], /expected a number from 1 to 9/],
    [['--nodes', '2', '--peer', '127.0.0.1:0'], /cannot be combined with --peer, --join/],
    [['--nodes', '2', '--zone', 'a'], /cannot be combined with --peer, --join/],
    [['--nodes', '3', '--http', '127.0.0.1:65534'], /does not leave 3 consecutive ports/],
    [['--nodes', '3', '--redis', '65535'], /--redis 127.0.0.1:65535 does not leave 3 consecutive ports/],
    [['--nodes', '2', '--data-dir', directory], /has more nodes than 2/],
    [['--merging-db', '1'], /--merging-db needs --sites/],
    [['--sites', '2', '--merging-db', '0'], /--merging-db is "0"; expected a number from 1 to 15/],
    [['--sites', '4'], /--sites is "4"; expected a number from 2 to 3/],
    [['--sites', '2', '--nodes', '5'], /--nodes is "5"; expected a number from 1 to 4/],
    [['--sites', '2', '--site', 'east'], /cannot be combined with .* --site or --zone/],
    [['--sites', '2', '--peer-cert', 'cert.pem'], /--sites cannot be combined with --peer-cert/],
    [['--sites', '2', '--data-dir', directory], /has other sites: run it without --sites/],
    [['--nodes', '4', '--data-dir', withSites], /has other sites: run it with --sites 2 --nodes 1/],
    [['--sites', '2', '--data-dir', withSites], /has other sites: run it with --sites 2 --nodes 1/],
  ]
  for (const [words, why] of refused) {
    const terminal = new FakeTerminal()
    assert.equal(await runCommandLine(['dev', ...words], terminal, noServer), 2, words.join(' '))
    assert.match(terminal.errorText, why)
    assert.equal(terminal.listenerCount, 0)
  }
})

test('dev --nodes refuses to start if the peer ports are unknown or in use', async () => {
  const directory = join(folder, 'dev-lost')
  mkdirSync(join(directory, 'n1'), { recursive: true })
  mkdirSync(join(directory, 'n2'))
  const words = ['dev', '--nodes', '2', '--data-dir', directory]
  const lost = new FakeTerminal()
  assert.equal(await runCommandLine(words, lost, noServer), 1)
  assert.match(lost.errorText, /dev\.json, which lists their ports, is missing or damaged \(DIRECTORY_UNUSABLE\)/)
  const servers = [createServer(), createServer()]
  const ports: number[] = []
  for (const server of servers) {
    ports.push(await listen(server))
  }
  try {
    writePeerPorts(directory, ports)
    const taken = new FakeTerminal()
    assert.equal(await runCommandLine(words, taken, noServer), 1)
    assert.match(taken.errorText, new RegExp(`Peer ports ${ports.join(', ')} .* are in use.* \\(ADDRESS_IN_USE\\)`))
  } finally {
    for (const server of servers) server.close()
  }
})

test('Every command refuses a URL where it needs a path, and does not show its password', async () => {
  await using server = await FakeServer.start()
  const before = readdirSync('.')
  const lines = [
    ...['create', 'list', 'verify', 'restore'].map((command) => `backup ${command} URL`),
    'backup export URL default',
    ...['start', 'dev --nodes 3', 'doctor', 'verify', 'status', 'checkpoint copy'].map((it) => `${it} --data-dir URL`),
    ...['export', 'checkpoint', 'transaction', 'put key --file', 'cert host --dir'].map((it) => `${it} URL`),
    ...['--config', '--ca', '--token-file'].map((flag) => `get key ${flag} URL`),
  ]
  const refuses = async (line: string, url: string, environment = {}): Promise<void> => {
    const words = line.replace('URL', url).split(' ')
    const { code, errors } = await run(server, words, (terminal) => Object.assign(terminal.environment, environment))
    assert.equal(code, 2, `${line}: ${errors}`)
    assert.match(errors, /is a URL .* local path/, line)
    assert.doesNotMatch(errors, /secret/, line)
  }
  for (const line of lines) await refuses(line, 's3://me:secret@bucket/x')
  for (const url of ['GS://bucket', 'file:/backups', 's3:host/bucket']) await refuses('backup create URL', url)
  for (const name of ['SUNWISE_DATA_DIR', 'SUNWISE_CONFIG']) await refuses('verify', '', { [name]: 's3://bucket' })
  assert.match((await run(server, ['import', 's3://me:secret@bucket/x'])).errors, /"s3:".* \| sunwise import -/)
  assert.deepEqual([readdirSync('.'), server.requests], [before, []])
  for (const path of ['./s3:', 'at-12:30']) assert.equal((await run(server, ['export', path])).code, 0, path)
})

test('count names the upgrade if the server has no such route', async () => {
  await using server = await FakeServer.start()
  const { code, output, errors } = await run(server, ['count'])
  assert.deepEqual([code, output], [2, ''])
  assert.match(errors, /too old to count keys.*sunwise cluster upgrade/)
})
