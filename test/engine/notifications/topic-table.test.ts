import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { NotificationListener, Topic } from '../../../src/engine/notifications/topic.ts'
import { TopicTable } from '../../../src/engine/notifications/topic-table.ts'

test('TopicTable tells exactly the listeners whose topic has the key', () => {
  const random = new SeededRandom('topics')
  const text = (least: number): string =>
    Array.from({ length: random.between(least, 4) }, () => random.pick(['a', 'b', '\xff'])).join('')
  const table = new TopicTable()
  const subscribed: { topic: Topic; listener: NotificationListener; keys: string[] }[] = []
  let matches = 0
  for (let step = 0; step < 2000; step++) {
    const keys: string[] = []
    const topic = { bucketId: random.between(1, 2), key: text(0), isPrefix: random.chance(1, 2) }
    const listener = { changed: (key: string) => keys.push(key), reset: () => {} }
    table.subscribe(topic, listener)
    subscribed.push({ topic, listener, keys })
    if (subscribed.length > 30) {
      const [gone] = subscribed.splice(random.below(subscribed.length), 1)
      table.unsubscribe(gone!.topic, gone!.listener)
    }
    const [bucketId, key] = [random.between(1, 2), text(1)]
    table.changed(bucketId, Buffer.from(`ab${key}ab`, 'latin1'), 2, key.length)
    for (const { topic, keys } of subscribed) {
      const isIn = topic.bucketId === bucketId && (topic.isPrefix ? key.startsWith(topic.key) : key === topic.key)
      matches += Number(isIn)
      assert.deepEqual(keys.splice(0), isIn ? [key] : [], `step ${step}`)
    }
  }
  assert.ok(matches > 1000)
  for (const { topic, listener } of subscribed) table.unsubscribe(topic, listener)
  assert.ok(table.isEmpty)
})
