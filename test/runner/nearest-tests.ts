/**
 * Runs the tests nearest to given files, as a first check that takes seconds.
 *
 *     npm run t -- src/engine/storage/store.ts
 *
 * A test is near if few imports lead from it to the file. For files of `src/engine/storage/`, only
 * tests of `test/engine/storage/` run, if there are any. Slow tests do not run.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, normalize, relative } from 'node:path'
import { projectFiles } from '../support/sources.ts'

const root = join(import.meta.dirname, '../..')
/** Maximum number of test files in one run. */
const testsMax = 6

/** Maps each file to the files that import it, or that start it as a thread or process. */
function usersOfFiles(): ReadonlyMap<string, readonly string[]> {
  const uses = projectFiles('{src,test,docs,native-free-bench}/**/*.ts').flatMap((user) => {
    const text = readFileSync(join(root, user), 'utf8')
    const used = new Set([...text.matchAll(/'(\.\.?\/[^'\n]+\.ts)'/g)].map(([, path]) => path!))
    return [...used].map((path) => ({ user, file: normalize(join(dirname(user), path)) }))
  })
  const byFile = Map.groupBy(uses, ({ file }) => file)
  return new Map([...byFile].map(([file, of]) => [file, of.map(({ user }) => user)]))
}

/**
 * Returns the tests in the same folder that import one of `files`, directly or not, nearest first.
 * If there are none, returns those of other folders.
 */
export function testsOf(files: readonly string[]): readonly string[] {
  const users = usersOfFiles()
  const folders = new Set(files.map((file) => dirname(file).replace(/^src\b/, 'test')))
  const found = new Set(files)
  const tests = files.filter((file) => file.endsWith('.test.ts'))
  const others: string[] = []
  for (let layer = [...found]; layer.length > 0; ) {
    layer = [...new Set(layer.flatMap((file) => users.get(file) ?? []))].filter((user) => !found.has(user))
    for (const user of layer) found.add(user)
    const ofLayer = layer.filter((user) => user.endsWith('.test.ts')).sort()
    const isNear = (test: string): boolean => folders.has(dirname(test))
    tests.push(...ofLayer.filter(isNear))
    others.push(...ofLayer.filter((test) => !isNear(test)))
  }
  return tests.length > 0 ? tests : others
}

function main(args: readonly string[]): number {
  const files = args.map((path) => relative(root, path))
  const unknown = files.find((file) => !existsSync(join(root, file)))
  if (files.length === 0 || unknown !== undefined) {
    console.error(
      unknown === undefined ? 'Name a file: npm run t -- src/engine/storage/store.ts' : `There is no ${unknown}`,
    )
    return 2
  }
  const tests = testsOf(files)
  const chosen = tests.slice(0, testsMax)
  if (chosen.length === 0) {
    console.error(`No test imports ${files.join(', ')}. Run all of them: npm test`)
    return 1
  }
  console.log(`The ${chosen.length} nearest of ${tests.length} test files:\n  ${chosen.join('\n  ')}`)
  const { status } = spawnSync(process.execPath, ['test/suite.ts', 'fast', ...chosen], { cwd: root, stdio: 'inherit' })
  const slow = chosen.filter((file) => readFileSync(join(root, file), 'utf8').includes('(slow)'))
  if (slow.length > 0) console.log(`The slow tests did not run. To run them: npm run test:slow -- ${slow.join(' ')}`)
  return status ?? 1
}

if (import.meta.main) process.exitCode = main(process.argv.slice(2))
