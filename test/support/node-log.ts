/**
 * Collects what the nodes of a test process log, in one file and in the order of arrival. The
 * runner names that file, and keeps it if a test fails. Without the runner, nothing is written.
 */
import { appendFileSync, renameSync } from 'node:fs'

const path = process.env['SUNWISE_TEST_NODE_LOG']
/** At this size the file becomes `PATH.old`, which replaces the previous one. */
const charactersMax = 32 * 2 ** 20
// Tests may replace the global clock with a simulated one.
const RealDate = Date

let characters = 0
let heading = ''

/** Names the test to which the next lines belong. A test that logs nothing leaves no trace. */
export function startLogSection(title: string): void {
  heading = `\n▶ ${title}\n`
}

/** Appends lines, each after the time and its `source`, such as the id of a process. */
export function appendToNodeLog(source: string, text: string): void {
  if (path === undefined) return
  if (characters > charactersMax) {
    renameSync(path, `${path}.old`)
    characters = 0
  }
  const lines = `${heading}${text.trimEnd().replaceAll(/^/gm, `${new RealDate().toISOString()} [${source}] `)}\n`
  appendFileSync(path, lines)
  characters += lines.length
  heading = ''
}
