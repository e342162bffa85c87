import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { runScenario } from './scenario.ts'

const root = join(import.meta.dirname, '..', '..')
const files = readdirSync(import.meta.dirname).filter((name) => name.endsWith('.txt'))

test('Scenarios: README.md lists and describes every scenario', () => {
  assert.ok(files.length > 15)
  const list = readFileSync(join(import.meta.dirname, 'README.md'), 'utf8')
  const listed = [...list.matchAll(/^- \[[^\]]+\]\(([\w-]+\.txt)\): \S/gm)].map(([, name]) => name)
  assert.deepEqual(listed.sort(), files.sort())
})

/** Returns the text after a word in the header of a transcript, as one line. */
function headOf(text: string, word: string): string {
  const lines = text.split('\n')
  const first = lines.findIndex((line) => line.startsWith(`# ${word}: `))
  const isGoingOn = (line: string): boolean => line.startsWith('# ') && !/^# [A-Z][a-z]+: /.test(line)
  const length = lines.slice(first + 1).findIndex((line) => !isGoingOn(line))
  if (first < 0) return ''
  return lines
    .slice(first, first + 1 + length)
    .map((line) => line.slice(2))
    .join(' ')
    .slice(word.length + 2)
}

/** Scenarios that take about a second or more. */
const slowFiles = [
  'abort.txt',
  'batch.txt',
  'degraded.txt',
  'exchange.txt',
  'hint-restart.txt',
  'hint-restart-own.txt',
  'join.txt',
  'leave.txt',
  'replace.txt',
  'stale-epoch-read.txt',
  'stale-epoch-write.txt',
]

for (const file of files) {
  const text = readFileSync(join(import.meta.dirname, file), 'utf8')

  test(`Scenario ${file}: says first what it shows, and where that is in the sources`, () => {
    assert.ok(text.startsWith('# Shows: '))
    assert.ok(headOf(text, 'Shows').length > 40)
    const where = headOf(text, 'Where')
    const named = where.split(/(src\/[\w/-]+\.ts)/)
    assert.ok(named.length > 1, 'It names files')
    for (let position = 1; position < named.length; position += 2) {
      const [path, reported] = [named[position]!, named[position + 1]!]
      assert.ok(existsSync(join(root, path)), `There is no ${path}`)
      const source = readFileSync(join(root, path), 'utf8')
      // A name follows its file and a colon. Private names may be anywhere before the next file.
      const names = [...(/^: ([#\w]+)/.exec(reported)?.slice(1) ?? []), ...(reported.match(/#\w+/g) ?? [])]
      for (const name of names) assert.ok(new RegExp(`(?<![\\w#])${name}\\b`).test(source), `${path} has no ${name}`)
    }
  })

  test(`Scenario ${file}: goes as its transcript says${slowFiles.includes(file) ? ' (slow)' : ''}`, () => {
    assert.equal(
      runScenario(text),
      text,
      `node test/scenarios/scenario.ts test/scenarios/${file} prints what happens now`,
    )
  })
}
