import assert from 'node:assert/strict'
import { test } from 'node:test'
import { textOf } from '../../../../src/model/redis/binary-text.ts'
import { isError } from '../../../../src/model/redis/reply.ts'
import { Engine } from '../../../../src/server/redis/scripts/engine.ts'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { parseReply, type Resp } from '../../../support/redis.ts'

const engine = new Engine()
let runs = 0

/** Each command replies with its own arguments. An error is its text. */
function run(source: string): Resp {
  const reply = engine.evaluate({
    script: scriptOf(source),
    keys: [],
    args: [],
    mode: 2,
    seed: ++runs,
    call: (args) => args,
  })
  return isError(reply) ? reply.text : parseReply(textOf((reply as { bytes: Uint8Array }).bytes))!.reply
}

test('Engine: a script has no way to the host', () => {
  const globals = run(
    'local names = {} for name in pairs(_G) do names[#names + 1] = name end table.sort(names) return names',
  )
  const expected = `ARGV KEYS _G _VERSION assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable
    ipairs load loadstring math next pairs pcall rawequal rawget rawset redis select setmetatable string struct table
    tonumber tostring type unpack xpcall`
  assert.deepEqual(globals, expected.split(/\s+/))
  assert.equal(run('return loadstring(string.dump(function() end)) == nil'), 1, 'Bytecode is refused')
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
  assert.equal(run('return {double = 0.1}'), '0.1')
})

test('Engine: a command takes further arguments beside all that unpack returns', () => {
  const args = run("local t = {} for i = 1, 7999 do t[i] = i end return server.call('a', 'b', unpack(t))")
  assert.deepEqual(args, ['a', 'b', ...Array.from({ length: 7999 }, (_, index) => String(index + 1))])
})

test('Engine: the deepest nesting of C functions damages nothing', () => {
  const nested = (depth: number, innermost: string): Resp =>
    run(`local function f(n) if n == 0 then return ${innermost} end
      return (string.gsub('a', 'a', function() return f(n - 1) end)) end return f(${depth})`)
  assert.equal(nested(60, "'inner'"), 'inner')
  assert.match(String(nested(1000, "'inner'")), /^ERR C stack overflow/)
  const deepJson = "cjson.decode_max_depth(1e9) and select(2, pcall(cjson.decode, string.rep('[', 1e5)))"
  assert.match(String(nested(180, deepJson)), /^Found too many nested data structures/)
})
