import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RedisLimits } from '../../../../src/config.ts'
import type { BroadcastListener, Broadcasts } from '../../../../src/server/broadcasts.ts'
import { scriptOf } from '../../../../src/server/redis/scripts/script.ts'
import { ScriptCache } from '../../../../src/server/redis/scripts/script-cache.ts'

/** Returns broadcasts that reach all their listeners at once. `responseBytes` sums up the responses. */
function createBroadcasts(): Broadcasts & { responseBytes: number } {
  const listeners: BroadcastListener[] = []
  return {
    responseBytes: 0,
    listen: (_topic, listener) => void listeners.push(listener!),
    send(_topic, message, _awaited, done) {
      const parts = listeners.flatMap((listener) => listener(message))
      for (const { length } of parts) this.responseBytes += length
      done(undefined, parts)
    },
  }
}

test('ScriptCache: a shared script reaches all caches, and a later cache fetches it from only one', async () => {
  const broadcasts = createBroadcasts()
  const caches = [1, 2, 3].map(() => new ScriptCache(broadcasts))
  const script = scriptOf('#!lua flags=no-writes\nreturn "\xff"'.padEnd(10_000))
  const found = () => caches.map((cache) => cache.find('ada', script.sha))
  caches[0]!.add('ada', script)
  assert.deepEqual(found(), [script, undefined, undefined])
  await caches[0]!.share('ada', script)
  const late = new ScriptCache(broadcasts)
  caches.push(late)
  assert.deepEqual(found(), [script, script, script, undefined])

  const holders = await late.locate('ada', ['f'.repeat(40), script.sha, 'other'])
  assert.deepEqual([...holders.keys()], [script.sha])
  await late.fetch('ada', script.sha, holders.get(script.sha)!)
  assert.deepEqual(found(), [script, script, script, script])
  assert.ok(broadcasts.responseBytes < 2 * script.body.length)
  await caches[1]!.clear('ada')
  assert.deepEqual(found(), [undefined, undefined, undefined, undefined])
})

test('ScriptCache: at its limit, it forgets the least recently used script', () => {
  const cache = new ScriptCache(createBroadcasts())
  const count = RedisLimits.scriptCacheBytesMax / RedisLimits.scriptBytesMax
  const scripts = Array.from({ length: count }, (_, index) => scriptOf(`--${index}`.padEnd(RedisLimits.scriptBytesMax)))
  for (const script of scripts) {
    cache.add('ada', script)
    cache.find('ada', scripts[0]!.sha)
  }
  assert.deepEqual(
    scripts.map(({ sha }) => cache.find('ada', sha) !== undefined),
    scripts.map((_, index) => index !== 1),
  )
})

test('ScriptCache: a user can neither find, flush nor displace the scripts of another', async () => {
  const cache = new ScriptCache(createBroadcasts())
  const script = scriptOf('return 1')
  cache.add('ada', script)
  assert.equal(cache.find('eve', script.sha), undefined)
  assert.equal((await cache.locate('eve', [script.sha])).size, 0)
  for (let index = 0; index <= RedisLimits.scriptCacheBytesMax / RedisLimits.scriptBytesMax; index++)
    cache.add('eve', scriptOf(`--${index}`.padEnd(RedisLimits.scriptBytesMax)))
  cache.remove('eve', script.sha)
  await cache.clear('eve')
  assert.equal(cache.find('ada', script.sha), script)
})
