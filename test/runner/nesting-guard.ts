/**
 * Fails a test that is not slow and starts a slow subtest. That subtest would be in neither tier:
 * the fast tier leaves it out, and the slow tier leaves out its parent.
 */
import assert from 'node:assert/strict'
import { beforeEach, type TestContext } from 'node:test'
import { slowTitle } from '../tier.ts'

beforeEach((context) => {
  const parent = context as TestContext
  if (parent.fullName.split(' > ').some((title) => slowTitle.test(title))) return
  parent.test = new Proxy(parent.test, {
    apply(start, self, args) {
      assert.doesNotMatch(String(args[0]), slowTitle, `"${args[0]}" would never run. Mark its parent as slow instead.`)
      return Reflect.apply(start, self, args)
    },
  })
})
