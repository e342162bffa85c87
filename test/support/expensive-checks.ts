import { expensiveChecks } from '../../src/base/assert.ts'

/** Enables the expensive assertions in this thread until the result is disposed of. */
export function enableExpensiveChecks(): Disposable {
  const before = { ...expensiveChecks }
  expensiveChecks.areEnabled = true
  return { [Symbol.dispose]: () => Object.assign(expensiveChecks, before) }
}
