/**
 * Prints a line for each deliberate bug whose test or injection no longer exists, or whose test is
 * nightly. Many titles are computed, so it loads the test files with a `node:test` that only
 * records titles. It then plants all bugs at once, so it needs a process of its own.
 */
import { createRequire, syncBuiltinESMExports } from 'node:module'
import { nightlyTitle, slowTitle } from '../tier.ts'
import { collectSetters } from './inject.ts'

let titles = new Set<string>()
const record = (title: string) => titles.add(title.replace(slowTitle, ''))
const enter = (title: string, ...rest: unknown[]) => nightlyTitle.test(title) || (rest.at(-1) as () => void)()
const ignore = () => {}
const hooks = { before: ignore, after: ignore, beforeEach: ignore, afterEach: ignore }
Object.assign(createRequire(import.meta.url)('node:test'), hooks, {
  test: record,
  it: record,
  describe: enter,
  suite: enter,
})
syncBuiltinESMExports()

collectSetters()
const { bugs } = await import('./planting.ts')
for (const [file, own] of Map.groupBy(bugs, ({ test }) => test.file)) {
  titles = new Set()
  await import(`../../${file}`)
  for (const { name, test } of own)
    if (!titles.has(test.name)) console.log(`${name}: ${file} has no test "${test.name}" that CI runs`)
}
for (const { name, plant } of bugs) {
  try {
    plant?.()
  } catch (error) {
    console.log(`${name}: ${error}`)
  }
}
// Test files may have opened handles that only their hooks close.
process.exit()
