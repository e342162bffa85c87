/**
 * No empty value changes what a call or a start means. The cases come from the tables of the code,
 * so a new flag, setting or option is tested too.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Command } from 'commander'
import { SunwiseError } from '../src/base/errors.ts'
import { buildProgram, runCommandLine } from '../src/cli/program.ts'
import { configVariable, SettingTable, settingNames } from '../src/cli/settings.ts'
import { keyvAdapter } from '../src/client/adapters/keyv.ts'
import { tryLock } from '../src/client/adapters/lock.ts'
import { checkPutBucket, optionsOf } from '../src/client/api/option-checks.ts'
import type { MergingBucket, Store } from '../src/client/api/store.ts'
import { connect } from '../src/client/connect.ts'
import { authorizationOf, processEnvironment, secretVariables } from '../src/client/credentials.ts'
import { open } from '../src/index.ts'
import { optionsOfOpen } from '../src/node/embedded/open-options.ts'
import { parseQuery, queryParameters } from '../src/server/http/schemas/query.ts'
import { FakeTerminal } from './cli/fake-terminal.ts'
import { hasCode } from './support/errors.ts'
import { temporaryDirectory } from './support/temporary-directory.ts'
import { patient } from './support/wait.ts'

const machinery = { startServer: () => assert.fail('No server starts') }
const empties = ['', [], [''], null, new Uint8Array(0), new ArrayBuffer(0)]

async function assertRefused(words: readonly string[], source: string, environment = {}): Promise<void> {
  const terminal = new FakeTerminal()
  terminal.environment = environment
  const code = await runCommandLine(words, terminal, machinery)
  const shown = `${JSON.stringify([words, environment])}: ${terminal.errorText}`
  assert.equal(code, 2, shown)
  assert.ok(
    [' is empty', ' has an empty item', ' has 0 bytes'].some((text) => terminal.errorText.includes(source + text)),
    shown,
  )
}

function* commandsOf(parent: Command, path: readonly string[] = []): Generator<[Command, readonly string[]]> {
  if (parent.commands.length === 0) yield [parent, path]
  for (const command of parent.commands) yield* commandsOf(command, [...path, command.name()])
}

/** Returns the texts that a flag or an argument must refuse. */
function emptyTextsOf(name: string, help: string): readonly string[] {
  if (['value', 'add', 'remove'].includes(name)) return []
  if (['key', 'prefix', 'gt', 'gte', 'lt', 'lte'].includes(name)) return ['']
  return /\bcomma\b/.test(help) ? ['', ' ', ',', 'a,,b', 'a, '] : ['', ' \t']
}

test('Every command refuses each empty flag and argument, unless it is data (slow)', async () => {
  for (const [command, path] of commandsOf(buildProgram(new FakeTerminal(), machinery, () => {}))) {
    const operands = command.registeredArguments.map(() => '1')
    const required = command.options.flatMap(({ mandatory, long }) => (mandatory ? [long!, '1s'] : []))
    for (const option of command.options.filter(({ required }) => required)) {
      for (const text of emptyTextsOf(option.name(), option.description))
        await assertRefused([...path, ...operands, ...required, option.long!, text], option.long!)
    }
    for (const [index, operand] of command.registeredArguments.entries()) {
      const name = operand.name()
      const source = name !== 'key' ? `The ${name} argument` : 'The key'
      for (const text of emptyTextsOf(name, operand.variadic ? command.description() : '')) {
        const flags = command.name() === 'edit' ? ['--add', 'a'] : required
        await assertRefused([...path, ...operands.with(index, text), ...flags], source)
      }
    }
  }
  await assertRefused(['delete', '--prefix', ''], 'The prefix')
})

test('Every empty variable and key of the settings file is refused (slow)', async () => {
  const file = join(temporaryDirectory(), 'sunwise.json')
  for (const name of settingNames) {
    const { env, help } = SettingTable[name]
    const texts = emptyTextsOf(name, help)
    // Kubernetes sets an empty zone.
    for (const text of name === 'zone' ? [' '] : [...texts, '\r']) await assertRefused(['start'], env, { [env]: text })
    for (const value of [...texts, [], [''], null]) {
      writeFileSync(file, JSON.stringify({ [name]: value }))
      await assertRefused(['start', '--config', file], `"${name}" in ${file}`)
    }
  }
  for (const name of [configVariable, SettingTable.bucket.env, ...secretVariables])
    await assertRefused(['delete', '--prefix', 'user:'], name, { SUNWISE_USER: 'ada', [name]: '' })
})

test('connect() refuses empty options and variables, and takes no other login for an undefined one', (t) => {
  const url = 'https://127.0.0.1:9'
  const names = [
    'token',
    'tokenFile',
    'user',
    'password',
    'passwordFile',
    'ca',
    'timeoutMs',
    'connectionsMax',
    'attemptsMax',
  ]
  for (const name of names) {
    for (const value of empties)
      assert.throws(
        () => connect({ endpoints: [url], [name]: value }),
        hasCode('BAD_CONFIG', new RegExp(`'${name}' is`)),
      )
  }
  for (const value of empties) assert.throws(() => connect({ endpoints: value as never }), hasCode('BAD_CONFIG'))
  for (const name of Object.keys(processEnvironment())) {
    const env = t.mock.property(process, 'env', { SUNWISE_USER: 'ada', [name]: '' })
    assert.throws(() => connect(url), hasCode('BAD_CONFIG', new RegExp(`^${name} is empty`)))
    env.mock.restore()
  }
  for (const name of ['token', 'tokenFile', 'user']) {
    for (const environment of [{ SUNWISE_TOKEN: 'admin' }, { SUNWISE_USER: 'admin', SUNWISE_PASSWORD: 'secret' }])
      assert.throws(() => authorizationOf(new URL(url), { [name]: undefined }, environment), /is undefined/)
    assert.equal(authorizationOf(new URL(url), { [name]: undefined }, {}), undefined)
  }
})

test('open() refuses every empty option, and undefined for those that place or protect the store', async () => {
  const dir = join(temporaryDirectory(), 'never')
  const guarded = ['join', 'peer', 'site', 'replaces', 'peerCertificates', 'tls', 'adminFile']
  for (const name of optionsOfOpen.names) {
    for (const value of guarded.includes(name) ? [...empties, undefined] : empties)
      await assert.rejects(open({ dir, [name]: value }), hasCode('BAD_CONFIG', new RegExp(`'${name}' is`)))
  }
  await assert.rejects(open({ dir: ' ' }), hasCode('BAD_CONFIG'))
})

/** Returns the empty options that the calls and adapters of a store accept. */
async function acceptedBy(client: Store): Promise<string[]> {
  const strong = client.bucket('strong')
  const calls: Record<keyof typeof optionsOf, (options: never) => unknown> = {
    get: (options) => client.get('k', options),
    put: (options) => client.put('k', 'v', options),
    delete: (options) => client.delete('k', options),
    update: (options) => strong.update('k', () => 1, options),
    resolve: (options) => client.resolve('k', () => 1, options),
    batch: (options) => client.batch([{ op: 'get', key: 'k' }], options),
    touch: (options) => strong.touch('k', 1000, options),
    increment: (options) => strong.increment('k', 1, options),
    edit: (options) => (client as unknown as MergingBucket).edit('k', { add: ['a'] }, options),
    transaction: (options) => strong.transaction([], [{ op: 'delete', key: 'k' }], options),
    transactionFunction: (options) => strong.transaction((tx) => tx.delete('k'), options),
    putInTransaction: (options) => strong.transaction((tx) => tx.put('k', 'v', options)),
    incrementInTransaction: (options) => strong.transaction((tx) => tx.increment('k', 1, options)),
    clear: (options: object) => client.clear({ prefix: '{p}', ...options }),
    watch: (options: object) => client.watch({ signal: AbortSignal.timeout(patient.timeoutMs), ...options }).next(),
    list: (options: object) => client.list({ prefix: '{p}', ...options }).next(),
    listPage: (options: object) => client.listPage({ prefix: '{p}', ...options }),
    count: (options: object) => client.count({ prefix: '{p}', ...options }),
    bucket: (options) => client.bucket('b', options),
    putBucket: (options) => client.putBucket('b', {}, options),
    admin: (options) => client.buckets(options),
    compact: (options) => client.compact(options),
  }
  const accepted: string[] = []
  const attempt = async (what: string, value: unknown, call: () => unknown): Promise<void> => {
    const error = await (async () => call())().catch((thrown: unknown) => thrown)
    if (!(error instanceof SunwiseError && error.code.startsWith('BAD_'))) accepted.push(`${what}: ${value}`)
  }
  for (const [call, validator] of Object.entries(optionsOf)) {
    for (const name of validator.names) {
      const selects = ['prefix', 'key', 'gt', 'gte', 'lt', 'lte'].includes(name)
      for (const value of selects ? [...empties, undefined] : empties)
        await attempt(name, value, () => calls[call as keyof typeof calls]({ [name]: value } as never))
    }
  }
  for (const value of [...empties, undefined] as never[]) {
    await attempt('name of a bucket', value, () => client.bucket(value).get('k'))
    await attempt('name of a lock', value, () => tryLock(client, value, { timeoutMs: 1 }))
    for (const name of ['bucket', 'prefix']) await attempt(name, value, () => keyvAdapter(client, { [name]: value }))
  }
  return [...new Set(accepted)]
}

test('Calls and adapters refuse every empty option, and undefined for those that select keys (slow)', async () => {
  await using store = await open({ temporary: true, http: '127.0.0.1:0' })
  await using client = connect(store.url!, patient)
  for (const each of [store, client]) assert.deepEqual(await acceptedBy(each), ['ifUnchanged: null', 'cursor: null'])
  assert.throws(() => checkPutBucket({ consistency: '' as never }, {}), hasCode('BAD_REQUEST'))
})

test('The server refuses every empty query parameter', () => {
  for (const name of queryParameters.keys())
    for (const query of [`?${name}`, `?${name}=`])
      assert.throws(() => parseQuery(query, 0, [name]), SunwiseError, query)
})
