/** Compares NodeMap with the `Map` that it replaces. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeMap } from '../../../src/replication/coordinator/node-map.ts'
import { fc } from '../../support/property.ts'

const node = fc.constantFrom('a', 'b', 'c', 'd')
const step = fc.oneof(
  fc.record({ op: fc.constant('set' as const), node, value: fc.option(fc.nat(9), { nil: undefined }) }),
  fc.record({ op: fc.constant('delete' as const), node }),
)

test('NodeMap behaves like a Map and shares no state with other instances', () => {
  fc.assert(
    fc.property(fc.array(step, { maxLength: 20 }), (steps) => {
      const map = new NodeMap<number | undefined>()
      const untouched = new NodeMap<number>()
      const model = new Map<string, number | undefined>()
      for (const each of steps) {
        if (each.op === 'set') {
          map.set(each.node, each.value)
          model.set(each.node, each.value)
        } else {
          assert.equal(map.delete(each.node), model.delete(each.node))
        }
        assert.deepEqual([map.nodes(), map.values(), map.size], [[...model.keys()], [...model.values()], model.size])
        for (const name of ['a', 'b', 'c', 'd']) {
          assert.deepEqual([map.has(name), map.get(name)], [model.has(name), model.get(name)])
        }
      }
      assert.deepEqual([untouched.nodes(), untouched.has('a')], [[], false])
    }),
  )
})
