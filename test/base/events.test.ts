import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { EventTable } from '../../src/base/events.ts'

test('Some code emits each event of the table (slow)', () => {
  const paths = globSync(join(import.meta.dirname, '../../src/**/*.ts')).filter((path) => !path.endsWith('/events.ts'))
  const text = paths.map((path) => readFileSync(path, 'utf8')).join('\n')
  const isEmitted = (name: string): boolean =>
    text.includes(`'${name}'`) || text.includes(`\`${name.replace(/^(moves|resync|repair)\./, `\${kind}.`)}\``)
  assert.deepEqual(
    Object.keys(EventTable).filter((name) => !isEmitted(name)),
    [],
  )
})
