import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Engine } from '../../../../src/server/redis/scripts/engine.ts'
import { Sandbox } from '../../../../src/server/redis/scripts/sandbox.ts'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { parseReply, type Resp } from '../../../support/redis.ts'

const engine = new Engine()
let runs = 0

/** Each command replies with its own arguments. An error is its text. */
function run(source: string, seed = ++runs): Resp {
  const reply = engine.evaluate({
    script: scriptOf(source),
    keys: [],
    args: [],
    mode: 2,
    seed,
    call: (args) => args,
  })
  return typeof reply === 'string' ? parseReply(reply)!.reply : reply.text
}

test('Engine: a script has no way to the host', () => {
  const globals = run(
    'local names = {} for name in pairs(_G) do names[#names + 1] = name end table.sort(names) return names',
  )
  const expected = `ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable
    ipairs load loadstring math next pairs pcall rawequal rawget rawset redis select server setmetatable string struct
    table tonumber tostring type unpack xpcall`
  assert.deepEqual(globals, expected.split(/\s+/))
  assert.equal(run('return loadstring(string.dump(function() end)) == nil'), 1, 'Bytecode is refused')
})

test('Engine: a script cannot reach the wrapper, or change a table of the library', () => {
  assert.equal(run('return next(getmetatable(redis)) == nil and select("#", ...) == 0'), 1)
  for (const table of '_G redis server string math table struct cjson cmsgpack getmetatable("")'.split(' ')) {
    for (const change of [`${table}.a = 1`, `rawset(${table}, 'a', 1)`, `setmetatable(${table}, {})`]) {
      assert.match(String(run(change)), /Attempt to modify a readonly table/, change)
    }
  }
})

test('Engine: integers have 64 bits', () => {
  const results = {
    "string.format('%d %i %u', 1799136000123, -1799136000123, 2^53 + 2)":
      '1799136000123 -1799136000123 9007199254740994',
    "('%#x|%-+16d|%016X'):format(-1, '4294967296', 2^40)": '0xffffffffffffffff|+4294967296     |0000010000000000',
    "tonumber('ffffffffff', 16)": 2 ** 40 - 1,
    "struct.pack('>l', 2^40 + 1)": '\0\0\x01\0\0\0\0\x01',
    "(struct.unpack('<i6', struct.pack('<i6', -1799136000123)))": -1799136000123,
    'cmsgpack.unpack(cmsgpack.pack({a = {1e30}})).a[1] == 1e30': 1,
    'cjson.encode({[1799136000123] = 1})': '{"1799136000123":1}',
    "loadstring('return redis.call(1799136000123456)')()[1]": '1799136000123456',
  }
  for (const [call, expected] of Object.entries(results)) assert.equal(run(`return ${call}`), expected, call)
})

test('Engine: the error of a replaced function has its name and line, also after a tail call', () => {
  const reply = run("local function f()\nreturn ('%d %d'):format(2^40, {})\nend\nlocal text = f()\nreturn text")
  assert.match(String(reply), /^ERR user_script:2: bad argument #2 to 'format' \(number expected.*@user_script:2\.$/)
})

test('Engine: replaced functions work while garbage is collected', () => {
  const reply = run(`collectgarbage('setpause', 1) collectgarbage('setstepmul', 1e6)
    for i = 1, 20 do
      cjson.new()
      local text, packed = ('%d %x'):format(2^40, 2^40), cmsgpack.pack({1e30, {i .. ''}})
      if text ~= '1099511627776 10000000000' or cmsgpack.unpack(packed)[2][1] ~= i .. '' then return i end
    end return 'intact'`)
  assert.equal(reply, 'intact')
})

test('Engine: math.random has the numbers of Redis after a seed, and 48 bits of its own before', () => {
  assert.deepEqual(run('math.randomseed(1799136000123) math.random() return {math.random(100)}'), [91])
  const draw = 'return {math.random(2^30), math.random(2^30)}'
  assert.deepEqual(run(draw, 5), run(draw, 5))
  assert.notDeepEqual(run(draw, 5), run(draw, 5 + 2 ** 47))
})

test('Engine: the start fails if the state of Lua is not as expected', () => {
  // The first leaves `redis` locked, and the second puts a number in its place.
  for (const setup of ['', "rawset(_G, 'redis', 1)"]) assert.throws(() => new Sandbox(setup), /unexpected layout/)
})

test('Engine: a script leaves nothing for the next', () => {
  const observe =
    "return {cjson.encode(1/3), type(redis.call('a')), type(rawget(_G, 'x')), collectgarbage('setpause', 9)}"
  const before = run(observe)
  assert.deepEqual(before, ['0.33333333333333', 'table', 'nil', 200])
  for (const source of [
    'cjson.encode_number_precision(2)',
    'redis.call = function() end',
    "rawset(_G, 'x', 1)",
    'cjson.encode_number_precision(2) error()',
  ]) {
    run(source)
    assert.deepEqual(run(observe), before, source)
  }
  assert.notEqual(run('return math.random(2^30)'), run('return math.random(2^30)'))
})

test('Engine: a script that is kept compiled starts from a clean state, however many there are', () => {
  const counting = (name: number, padding = 0): string =>
    `local padding = '${'x'.repeat(padding)}' KEYS[#KEYS + 1] = 1 return {${name}, #KEYS, #ARGV, #padding}`
  // The snapshot fills up in each round, and is reset several times.
  for (let name = 0; name < 1500; name++) {
    const padding = [0, 5000, 200_000][name % 50] ?? 0
    for (let runs = 0; runs < 3; runs++) assert.deepEqual(run(counting(name, padding)), [name, 1, 0, padding])
    assert.deepEqual(run(counting(0)), [0, 1, 0, 0])
  }
  for (let runs = 0; runs < 3; runs++) {
    assert.match(String(run('return (')), /^ERR Error compiling script/)
    assert.match(String(run("local a\nerror('kept')")), /^ERR user_script:2: kept/)
  }
})

test('Engine: a reply that contains itself ends with an error', () => {
  for (const content of ['t[1] = t', 't[1] = {t}', 't.map = {a = t}', 't.set = {[t] = true}']) {
    const items = [run(`local t = {} ${content} return t`)].flat(Number.POSITIVE_INFINITY as 1)
    assert.match(JSON.stringify(items.at(-1)), /reached lua stack limit/, content)
  }
  assert.equal(run('return 1'), 1)
})

test('Engine: numbers in commands keep all their digits', () => {
  assert.deepEqual(run('return redis.call(2^53, 1700000000000123)'), ['9007199254740992', '1700000000000123'])
})

test('Engine: numbers in commands have the text that Valkey 9.1 gives them', () => {
  const texts = ['0.1', '0.3333333333333333', '1e-7', '1152921504606846976', '1e+20', '-inf']
  assert.deepEqual(run('return redis.call(0.1, 1/3, 1e-7, 2^60, 1e20, -1/0)'), texts)
  const others = ['0.000015', '9223372036854776000', '5e-324', '1.7991360001234567e+9']
  assert.deepEqual(run('return redis.call(1.5e-5, 2^63, 5e-324, 1799136000.1234567)'), others)
  assert.equal(run('return {double = 0.1}'), '0.1')
})

test('Engine: a command takes further arguments beside all that unpack returns', () => {
  const args = run("local t = {} for i = 1, 7999 do t[i] = i end return server.call('a', 'b', unpack(t))")
  assert.deepEqual(args, ['a', 'b', ...Array.from({ length: 7999 }, (_, index) => String(index + 1))])
})
