import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../../src/config.ts'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { ScriptCache } from '../../../../src/server/redis/scripts/script-cache.ts'

test('ScriptCache: the caches of one node see each change at once, and those of others do not', () => {
  const caches = ['one', 'one', 'other'].map((node) => new ScriptCache(node))
  const script = scriptOf('return 1')
  const known = (): boolean[] => caches.map((cache) => cache.find(script.sha) !== undefined)
  caches[0]!.add(script)
  assert.deepEqual(known(), [true, true, false])
  caches[1]!.clear()
  assert.deepEqual(known(), [false, false, false])
})

test('ScriptCache: at its limit, it forgets the least recently used script', () => {
  const cache = new ScriptCache('full')
  const count = Limits.scriptCacheBytesMax / Limits.scriptBytesMax
  const scripts = Array.from({ length: count }, (_, index) => scriptOf(`--${index}`.padEnd(Limits.scriptBytesMax)))
  for (const script of scripts) {
    cache.add(script)
    cache.find(scripts[0]!.sha)
  }
  assert.deepEqual(
    scripts.map(({ sha }) => cache.find(sha) !== undefined),
    scripts.map((_, index) => index !== 1),
  )
})
