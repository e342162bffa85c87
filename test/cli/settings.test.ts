import assert from 'node:assert/strict'
import { test } from 'node:test'
import { resolveSettings, type SettingName, type SettingSources, SettingTable } from '../../src/cli/settings.ts'

const resolve = (sources: Partial<SettingSources>) => resolveSettings({ flags: {}, environment: {}, ...sources })
const fileOf = (content: unknown) => ({ path: 'sunwise.json', content })

/** For each setting, a valid text other than its default, and the parsed value. */
const samples: { readonly [Name in SettingName]: readonly [string, unknown] } = {
  dataDir: ['/data', '/data'],
  http: ['0.0.0.0:81', { host: '0.0.0.0', port: 81 }],
  redis: ['0.0.0.0', { host: '0.0.0.0', port: 6379 }],
  redisBucket: ['likes', 'likes'],
  tlsCert: ['cert.pem', 'cert.pem'],
  tlsKey: ['key.pem', 'key.pem'],
  behindTlsProxy: ['true', true],
  peer: ['0.0.0.0:82', { host: '0.0.0.0', port: 82 }],
  advertise: ['node.example:82', 'node.example:82'],
  join: ['a.example:82, [::1]:82', ['a.example:82', '[::1]:82']],
  name: ['db1', 'db1'],
  site: ['west', 'west'],
  zone: ['rack-1', 'rack-1'],
  weight: ['1.5', 1.5],
  manualJoin: ['1', true],
  replaces: ['0123456789abcdef', '0123456789abcdef'],
  peerCert: ['node.pem', 'node.pem'],
  peerKey: ['node.key', 'node.key'],
  peerCa: ['ca.pem', 'ca.pem'],
  shards: ['3', 3],
  memory: ['512mb', 512 * 1024 ** 2],
  durability: ['os', 'os'],
  syncInterval: ['1s', 1000],
  valueMax: ['16mb', 16 * 1024 ** 2],
  compression: ['zstd', 'zstd'],
  slowRequest: ['2s', 2000],
  scrubRate: ['8mb', 8 * 1024 ** 2],
  repairRate: ['1gb', 1024 ** 3],
  adminFile: ['/etc/sunwise/admin', '/etc/sunwise/admin'],
  insecure: ['true', true],
  allowedHosts: ['a.example, b', ['a.example', 'b']],
  salvage: ['1', true],
  drainTimeout: ['2s', 2000],
  logFormat: ['json', 'json'],
  endpoint: ['localhost:81, https://b:82', [new URL('http://localhost:81/'), new URL('https://b:82/')]],
  tokenFile: ['token', 'token'],
  user: ['ada', 'ada'],
  passwordFile: ['password', 'password'],
  ca: ['ca.pem', 'ca.pem'],
  bucket: ['carts', 'carts'],
  timeout: ['10m', 600_000],
  output: ['json', 'json'],
}
const names = Object.keys(SettingTable) as SettingName[]

test('Settings: flags take precedence over environment, file and default', () => {
  for (const name of names) {
    const [text, value] = samples[name]
    const { env, fallback } = SettingTable[name]
    const other = fallback ?? '/other'
    const cases: [Partial<SettingSources>, string, unknown][] = [
      [{ flags: { [name]: text }, environment: { [env]: other }, file: fileOf({ [name]: other }) }, 'flag', value],
      [
        { environment: { [env]: text }, file: fileOf({ [name]: other }) },
        other === '' ? 'environment' : 'environment',
        value,
      ],
      [{ environment: { [env]: undefined }, file: fileOf({ [name]: text }) }, 'file', value],
      [{ fallbacks: { [name]: text } }, 'default', value],
    ]
    for (const [sources, origin, expected] of cases) {
      const resolved = resolve(sources)
      assert.deepEqual(resolved.values[name], expected, `${name} from ${origin}`)
    }
  }
})

test('Settings: every default passes its own check', () => {
  const { values } = resolve({})
  for (const name of names) {
    assert.equal(values[name] === undefined, SettingTable[name].fallback === undefined, name)
  }
  assert.deepEqual(values.http, { host: '127.0.0.1', port: 7070 })
  assert.deepEqual([values.memory, values.durability, values.shards], [undefined, 'sync', 0])
})

test('Settings: flags, environment variables and keys have matching names', () => {
  for (const name of names) {
    const { flag, env } = SettingTable[name]
    assert.equal(optionNameOf(flag), name)
    assert.equal(env, `SUNWISE_${flag.slice(2).replaceAll('-', '_').toUpperCase()}`)
  }
})

test('Settings: a file may contain JSON numbers and booleans', () => {
  const { values } = resolve({ file: fileOf({ shards: 4, memory: 1024 ** 3, insecure: true }) })
  assert.deepEqual([values.shards, values.memory, values.insecure], [4, 1024 ** 3, true])
})

test('Settings: the error for a bad value names its source, the value and the expected form', () => {
  const bad: [Partial<SettingSources>, RegExp][] = [
    [{ flags: { memory: 'lots' } }, /^--memory is "lots"; expected a size/],
    [{ flags: { memory: '1kb' } }, /expected a size of at least 16mb/],
    [
      { flags: { timeout: '5' } },
      /^--timeout is "5"; expected a duration with a unit from 1ms to 10m, such as 5s for sec/,
    ],
    [{ environment: { SUNWISE_DRAIN_TIMEOUT: '90' } }, /such as 90s for seconds or 90ms for milliseconds$/],
    [{ file: fileOf({ syncInterval: 50 }) }, /^"syncInterval" in sunwise.json is 50; expected a duration with a unit/],
    [{ environment: { SUNWISE_SHARDS: '65' } }, /^SUNWISE_SHARDS is "65"; expected a number from 0 to 64/],
    [
      { file: fileOf({ durability: 'always' }) },
      /^"durability" in sunwise.json is "always"; expected sync, interval or os/,
    ],
    [{ file: fileOf({ shards: [1] }) }, /"shards" in sunwise.json is \[1\]/],
    [{ file: fileOf({ shards: null }) }, /is empty/],
    [{ flags: { http: 'x:99999' } }, /--http is "x:99999"/],
    [{ flags: { endpoint: 'http://u:p@x:y/' } }, /^--endpoint is "http:\/\/\*\*\*@x:y\/"/],
    [{ flags: { endpoint: 'http://x/path?query' } }, /--endpoint/],
    [{ flags: { bucket: 'a/b' } }, /--bucket/],
    [{ flags: { valueMax: '17mb' } }, /--value-max/],
    [{ flags: { timeout: '0' } }, /--timeout/],
    [{ flags: { syncInterval: '61s' } }, /--sync-interval/],
    [{ flags: { allowedHosts: 'a,,b' } }, /--allowed-hosts/],
    [{ flags: { dataDir: 'a\0b' } }, /--data-dir/],
    [{ environment: { SUNWISE_INSECURE: 'yes' } }, /expected true or false/],
  ]
  for (const [sources, message] of bad) assert.throws(() => resolve(sources), { code: 'BAD_CONFIG', message })
})

test('Settings: unknown names in environment and file are errors with a suggestion', () => {
  assert.throws(() => resolve({ environment: { SUNWISE_DURABILTY: 'sync' } }), {
    message: "Unknown environment variable SUNWISE_DURABILTY; did you mean 'SUNWISE_DURABILITY'?",
  })
  assert.throws(() => resolve({ file: fileOf({ memroy: '1gb' }) }), {
    message: 'Unknown key "memroy" in sunwise.json; did you mean \'memory\'?',
  })
  assert.throws(() => resolve({ file: fileOf({ ['__proto__x']: 1 }) }), /Unknown key/)
  assert.throws(() => resolve({ file: fileOf(JSON.parse('{"__proto__":1}')) }), /Unknown key "__proto__"/)
  for (const content of [[], null, 'text', 7])
    assert.throws(() => resolve({ file: fileOf(content) }), /one JSON object/)
})

test('Settings: variables that are set by platforms and tests are ignored', () => {
  const environment = {
    SUNWISE_SERVICE_HOST: '10.0.0.1',
    SUNWISE_SERVICE_PORT: '7070',
    SUNWISE_SERVICE_PORT_HTTP: '7070',
    SUNWISE_PORT: 'tcp://10.0.0.1:7070',
    SUNWISE_PORT_7070_TCP: 'tcp://10.0.0.1:7070',
    SUNWISE_PORT_7070_TCP_ADDR: '10.0.0.1',
    SUNWISE_PEERS_PORT_7071_TCP_PROTO: 'tcp',
    SUNWISE_TEST_SCALE: '10',
    SUNWISE_NAME: '/web/sunwise',
    SUNWISE_1_NAME: '/web/sunwise_1',
    SUNWISE_ENV_SUNWISE_MEMORY: '2gb',
    SUNWISE_VERSION: '0.1.0',
    SUNWISE_HOME: '/opt/sunwise',
    PATH: '/bin',
  }
  assert.deepEqual(resolve({ environment }), resolve({}))
})

test('Settings: a variable that resembles no setting causes a warning', () => {
  const { warnings } = resolve({ environment: { SUNWISE_PORT: '8080', SUNWISE_BACKUP_BUCKET: 's3://a' } })
  assert.equal(warnings.length, 2)
  assert.match(warnings[0]!, /SUNWISE_PORT is not a setting/)
})

test('Settings: units of Kubernetes, Windows line ends, and arrays for every list are accepted', () => {
  const environment = { SUNWISE_MEMORY: '1Gi\r', SUNWISE_VALUE_MAX: '2Mi', SUNWISE_SCRUB_RATE: '4Ki' }
  const { values } = resolve({ environment: { ...environment, SUNWISE_ZONE: '\r', SUNWISE_INSECURE: 'True' } })
  const found = [values.memory, values.valueMax, values.scrubRate, values.zone, values.insecure]
  assert.deepEqual(found, [2 ** 30, 2 ** 21, 4096, '', true])
  for (const name of names) {
    const [text, value] = samples[name]
    if (Array.isArray(value))
      assert.deepEqual(resolve({ file: fileOf({ [name]: text.split(',') }) }).values[name], value)
  }
})

/** Returns commander's name for the value of a flag: `--data-dir` is `dataDir`. */
function optionNameOf(flag: string): string {
  return flag.replace(/^--/, '').replace(/-([a-z])/g, (_, letter: string) => letter.toUpperCase())
}
