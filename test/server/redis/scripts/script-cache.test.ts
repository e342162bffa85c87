import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../../src/config.ts'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { ScriptCache } from '../../../../src/server/redis/scripts/script-cache.ts'

test('ScriptCache: the caches of one node see each change at once, and those of others do not', () => {
  const caches = ['one', 'one', 'other'].map((node) => new ScriptCache(node))
  const script = scriptOf('return 1')
  const known = (): boolean[] => caches.map((cache) => cache.find('ada', script.sha) !== undefined)
  caches[0]!.add('ada', script)
  assert.deepEqual(known(), [true, true, false])
  caches[1]!.clear('ada')
  assert.deepEqual(known(), [false, false, false])
})

test('ScriptCache: at its limit, it forgets the least recently used script', () => {
  const cache = new ScriptCache('full')
  const count = Limits.scriptCacheBytesMax / Limits.scriptBytesMax
  const scripts = Array.from({ length: count }, (_, index) => scriptOf(`--${index}`.padEnd(Limits.scriptBytesMax)))
  for (const script of scripts) {
    cache.add('ada', script)
    cache.find('ada', scripts[0]!.sha)
  }
  assert.deepEqual(
    scripts.map(({ sha }) => cache.find('ada', sha) !== undefined),
    scripts.map((_, index) => index !== 1),
  )
})

test('ScriptCache: a user can neither find, flush nor displace the scripts of another', () => {
  const cache = new ScriptCache('users')
  const script = scriptOf('return 1')
  cache.add('ada', script)
  assert.equal(cache.find('eve', script.sha), undefined)
  for (let index = 0; index <= Limits.scriptCacheBytesMax / Limits.scriptBytesMax; index++)
    cache.add('eve', scriptOf(`--${index}`.padEnd(Limits.scriptBytesMax)))
  cache.remove('eve', script.sha)
  cache.clear('eve')
  assert.equal(cache.find('ada', script.sha), script)
})
