/** These tests act as a script that controls its engine: they read its memory, and call its imports. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeArgs } from 'lua-redis-wasm'
import { BatchProgress } from '../../../../src/server/redis/scripts/batch-progress.ts'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { runBatch } from '../../../../src/server/redis/scripts/script-worker.ts'
import type { ScriptCall, TaskResult } from '../../../../src/server/redis/scripts/task.ts'

type Imports = Record<string, (...args: number[]) => unknown>
type Engine = { readonly memory: Buffer; readonly imports: Imports }

/** The engine that has last called a command. */
let caller: Engine
/** Replaces the run of a script. `result` is the address of its result. */
let hijack: ((engine: Engine, result: number) => void) | undefined

const wasm = Reflect.get(globalThis, 'WebAssembly')
const { Instance } = wasm
class SpiedInstance {
  readonly exports: object

  constructor(module: object, { env }: { env: Imports }) {
    const spy = (...args: number[]): unknown => {
      caller = engine
      return env['host_redis_pcall']!(...args)
    }
    const imports = { ...env, host_redis_pcall: spy }
    const { exports } = new Instance(module, { env: imports, wasi_snapshot_preview1: imports })
    const engine = { memory: Buffer.from(exports.memory.buffer), imports }
    const evaluate = (...args: number[]): unknown =>
      hijack ? hijack(engine, args[0]!) : exports.eval_with_args(...args)
    this.exports = { ...exports, eval_with_args: evaluate }
  }
}
// Node's own modules in this process, such as the one that strips types, must stay as they are.
wasm.Instance = new Proxy(Instance, {
  construct: (_, [module, imports]) => new (imports?.env?.host_redis_pcall ? SpiedInstance : Instance)(module, imports),
})

function run(owner: string, source: string, value = '', access: ScriptCall['access'] = 'write') {
  const content = { value: Buffer.from(value), contentType: 'text/plain', expiresAtMs: 0 }
  const jobs = [{ version: 2, calls: [{ script: scriptOf(source), keys: ['key'], args: [], access }] }] as const
  const task = { owner, jobs, contents: new Map([['key', content]]), seed: 1, nowMs: 0, valueBytesMax: 99 }
  return runBatch([task], new BatchProgress())[0]!
}

const scratch = 32 * 1024 * 1024

/** Lets the engine do something instead of its script, and then return `reply`. */
function runHijacked(reply: string, act: (engine: Engine) => unknown = () => {}): ReturnType<typeof run> {
  hijack = (engine, result) => {
    act(engine)
    engine.memory.write(`\x02size${reply}`, scratch, 'latin1')
    engine.memory.writeUInt32LE(scratch, result)
    engine.memory.writeUInt32LE(5 + reply.length, result + 4)
  }
  try {
    return run('eve', 'return 1', '', 'forbidden')
  } finally {
    hijack = undefined
  }
}

function replyOf(result: ReturnType<typeof run>): string {
  const { replies } = (result as TaskResult).results[0]!
  if (typeof replies === 'string') return replies
  return typeof replies[0] === 'string' ? replies[0] : replies[0]!.text
}

test('The engine of one owner has nothing of another, whatever that one has written (slow)', () => {
  const secret = 'the secret of ada'
  assert.equal(replyOf(run('ada', "return #redis.call('get', KEYS[1])", secret.repeat(5000))), ':85000\r\n')
  assert.ok(caller.memory.includes(secret), 'The search finds a trace where there is one')
  run('eve', "return redis.call('ping')")
  assert.ok(!caller.memory.includes(secret))
  caller.memory.write('planted by eve', scratch)
  run('ada', "return redis.call('ping')")
  assert.ok(!caller.memory.includes('planted by eve'))
})

test('An owner keeps its engine, until that has grown or many other owners have run (slow)', () => {
  const engineOf = (owner: string, source = ''): Engine => {
    run(owner, `${source} return redis.call('ping')`)
    return caller
  }
  const first = engineOf('ada')
  engineOf('eve')
  assert.ok(engineOf('ada', "string.rep('x', 4e6) collectgarbage()") === first)
  const second = engineOf('ada')
  assert.ok(second !== first)
  for (let count = 0; count < 8; count++) engineOf(`user ${count}`)
  assert.ok(engineOf('ada') !== second)
})

test('An engine that calls a function of the system is stopped', () => {
  run('eve', "return redis.call('ping')")
  const ofLua = /^(host_|invoke_vii$|_emscripten_throw_longjmp$)/
  const names = Object.keys(caller.imports).filter((name) => !ofLua.test(name))
  assert.ok(names.includes('fd_write') && names.includes('exit'))
  for (const name of names) {
    assert.match(replyOf(runHijacked('+OK\r\n', ({ imports }) => imports[name]!(1, 0, 0, 0))), /changed nothing/, name)
  }
})

test('The commands of an engine have the rights of its user, and only the keys that were read', () => {
  const send = (bytes: Buffer) =>
    runHijacked('+OK\r\n', ({ memory, imports }) => {
      memory.set(bytes, scratch)
      imports['host_redis_call']!(scratch - 8, scratch, bytes.length)
    })
  for (const command of ['set key x', 'publish channel x', 'select 1', 'flushall']) {
    const { changes, results } = send(encodeArgs(command.split(' '))) as TaskResult
    assert.deepEqual([changes.size, results[0]!.messages], [0, []], command)
  }
  assert.deepEqual(send(encodeArgs(['get', 'other'])), { missing: ['other'] })
  for (const hex of ['ffffffff', '01000000ffffff7f'])
    assert.match(replyOf(send(Buffer.from(hex, 'hex'))), /changed nothing/)
})

test('An engine can send exactly one reply', () => {
  for (const forged of ['', '+OK\r\n+OK\r\n', '*2\r\n:1\r\n', '>1\r\n:1\r\n'])
    assert.equal(replyOf(runHijacked(forged)), '$-1\r\n', JSON.stringify(forged))
  const lines = String.raw`return {{ok = 'a\r\n+b'}, {err = 'c\r\n-d\r\n'}, {big_number = '1\r\n:2'}, 'e\r\nf'}`
  assert.equal(replyOf(run('eve', lines)), '*4\r\n+a  +b\r\n-c  -d\r\n$5\r\n1  :2\r\n$4\r\ne\r\nf\r\n')
})

test('A reply that repeats one table ever more often is refused for its size (slow)', () => {
  const doubling = "local t = {string.rep('x', 1000)} for i = 1, 60 do t = {t, t} end return t"
  assert.match(replyOf(run('eve', doubling)), /would read or return more than/)
})

test('The value that a script writes leaves its thread without the memory around it', () => {
  const { value } = (run('ada', "redis.call('SET', KEYS[1], 'new')") as TaskResult).changes.get('key')!
  assert.deepEqual([Buffer.from(value).toString(), value.buffer.byteLength], ['new', 3])
})
