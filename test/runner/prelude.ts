/** The first file of each process of the runner. Its tests are not counted. */
import assert from 'node:assert/strict'
import { beforeEach, type TestContext, test } from 'node:test'
import { sharedBuild, startThreadsFrom } from '../support/built-program.ts'
import { startLogSection } from '../support/node-log.ts'
import { slowTitle } from '../tier.ts'

if (sharedBuild !== undefined) startThreadsFrom(sharedBuild)

// In a process without any test, Node runs `before` hooks but no `after` hooks. A server that one
// of them started would keep the process alive.
for (const title of ['The process runs', 'The process runs (slow)']) test(title, () => {})

beforeEach((context) => startLogSection((context as TestContext).fullName))

// CI would never run a slow subtest of a fast test: the fast tier leaves it out, and the slow tier
// leaves out its parent. So the parent fails.
beforeEach((context) => {
  const parent = context as TestContext
  if (parent.fullName.split(' > ').some((title) => slowTitle.test(title))) return
  parent.test = new Proxy(parent.test, {
    apply(start, self, args) {
      assert.doesNotMatch(
        String(args[0]),
        slowTitle,
        `"${args[0]}" would never run in CI. Mark its parent as slow instead.`,
      )
      return Reflect.apply(start, self, args)
    },
  })
})
