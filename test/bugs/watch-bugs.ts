/** Deliberate bugs in notices and watchers: one for each rule. */
import type { Bug } from './bug.ts'

const patchOf = (file: string) => (find: string, replace: string) => ({ file: `src/${file}`, find, replace })
const inSubscriber = patchOf('engine/notifications/subscriber.ts')
const inWatcher = patchOf('cluster/watch/watcher.ts')
const subscriberTest = (name: string) => ({
  file: 'test/engine/notifications/subscriber.test.ts',
  name: `Subscriber: ${name}`,
})
const watchersTest = (name: string) => ({ file: 'test/cluster/watch/watchers.test.ts', name: `Watchers${name}` })
const lossy = subscriberTest('every change is followed by its notification or by a reset, whatever the links lose')
const converge = watchersTest(' converge, and never go back, through slow reads, pauses, failures, expiry and resets')
const inVerifiedList = patchOf('buckets/verified-list.ts')
const verifiedListTest = (name: string) => ({
  file: 'test/sim/cluster/requests/verified-list.test.ts',
  name: `Verified lists: ${name}`,
})
const underFaults = {
  file: 'test/sim/cluster/requests/watch-sim.test.ts',
  name: 'Watchers show what a list shows once the faults have ended',
}

export const bugs: readonly Bug[] = [
  {
    name: 'overlooks a lost notification',
    patch: inSubscriber('number !== session.number + 1', 'number === 0'),
    test: lossy,
  },
  {
    name: 'lists before all replicas have the subscription',
    patch: inSubscriber('return unconfirmed.has(shared) &&', 'return false &&'),
    test: subscriberTest('a topic gets one reset, when all publishers have it, and then none without a fault'),
  },
  {
    name: 'drops a notification during the read of its key',
    patch: inWatcher('if (this.#bucket.isInternal(key)) return', '$&\nif (this.#reading.includes(key)) return'),
    test: converge,
  },
  {
    name: 'subscribes only at its own node',
    patch: patchOf('cluster/watch/member-notifications.ts')('[...new Set(groups.flat(2))]', '[this.#options.self]'),
    test: { ...underFaults, name: 'A watcher at a node that is no replica of its key gets each change' },
  },
  {
    name: 'reports changes outside the bounds of a watcher',
    patch: inWatcher('key < this.range.from || key >= this.range.to', 'false'),
    test: underFaults,
  },
  {
    name: 'reports a listed value after the newer one of a read',
    patch: patchOf('cluster/watch/listing.ts')('isHeld && !overtaken.has(entry.key)', 'isHeld'),
    test: watchersTest(': a listed value does not follow the newer one of a read'),
  },
  {
    name: 'reports a listed value that only one replica has',
    patch: inVerifiedList('found.isAgreed && ', ''),
    test: verifiedListTest('a write or a delete that only one replica has needs a read'),
  },
  {
    name: 'reports a listed strong value that is not chosen',
    patch: inVerifiedList('return isChosen && ', 'return '),
    test: verifiedListTest('a strong record that a majority has needs a read while it may have a rival'),
  },
]
