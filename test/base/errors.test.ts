import assert from 'node:assert/strict'
import { test } from 'node:test'
import { errorTable, pageWith, reservedErrorCodes, sectionOf, tableRows } from '../../docs/scripts/readme.ts'
import {
  type ErrorCode,
  ErrorTable,
  ErrorTitles,
  errorNumberOf,
  SunwiseError,
  withOutcome,
} from '../../src/base/errors.ts'

const codes = Object.keys(ErrorTable) as ErrorCode[]

test('Errors: docs/reference/errors.md lists exactly the codes of the program', () => {
  const rows = tableRows(sectionOf(pageWith('errors'), 'errors'))
  const documented = new Map(rows.map(([code, ...cells]) => [code!.replaceAll('`', ''), cells]))
  assert.equal(documented.size, rows.length, 'A code appears twice in the table')
  const reserved = reservedErrorCodes()
  for (const code of codes) {
    const cells = documented.get(code)
    assert.ok(
      cells !== undefined,
      `${code} is missing in docs/reference/errors.md; node docs/scripts/readme.ts writes it`,
    )
    const { status, outcome, retryable, exit } = ErrorTable[code]
    const title = ErrorTitles[code]
    const [statusText, retryText, exitText, meaning] = cells
    const outcomeText = /\(`(\w+)`\)/.exec(meaning!)?.[1] ?? 'none'
    assert.deepEqual([statusText, outcomeText, exitText], [String(status), outcome, String(exit)], code)
    assert.equal(retryText, retryable ? 'yes' : 'no', code)
    assert.ok(meaning!.startsWith(title), code)
    assert.equal(meaning!.endsWith('(reserved: never returned yet)'), reserved.includes(code), code)
  }
  for (const code of documented.keys())
    assert.ok(Object.hasOwn(ErrorTable, code), `${code} is only in docs/reference/errors.md`)
  assert.equal(
    sectionOf(pageWith('errors'), 'errors'),
    errorTable(),
    'Out of date: run node docs/scripts/readme.ts --tables',
  )
})

test('Errors: HTTP status, outcome and exit code of every row are consistent', () => {
  for (const code of codes) {
    const { status, outcome, retryable, exit } = ErrorTable[code]
    const title = ErrorTitles[code]
    assert.match(code, /^[A-Z]+(_[A-Z]+)*$/)
    assert.ok(status >= 400 && status <= 599, code)
    assert.match(title, /^[A-Z].*[^.]$/, `${code}: a title is a sentence without its full stop`)
    // Client errors have no effect. The exceptions are the deadline and the abort of a caller.
    if (status < 500 && code !== 'ABORTED') assert.equal(outcome, 'none', code)
    if (exit === 6) assert.equal(outcome, 'unknown', code)
    if (exit === 2 || exit === 3 || exit === 4) assert.ok(!retryable && outcome === 'none', code)
    if (status === 503) assert.ok(retryable && exit === 5, code)
  }
})

test('SunwiseError takes its properties from the error table, but accepts another outcome', () => {
  for (const code of codes) {
    const error = new SunwiseError(code, 'Cannot do it')
    const { status, outcome, retryable } = ErrorTable[code]
    assert.deepEqual(
      [error.code, error.status, error.outcome, error.retryable, error.message, error.name],
      [code, status, outcome, retryable, 'Cannot do it', 'SunwiseError'],
    )
    assert.equal('cause' in error, false)
    assert.equal(error.extra, undefined)
  }
  const cause = new Error('below')
  const error = new SunwiseError('DISK_FULL', 'Cannot write', { outcome: 'unknown', cause, extra: { etag: 'x' } })
  assert.equal(error.outcome, 'unknown')
  assert.equal(error.cause, cause)
  assert.deepEqual(error.extra, { etag: 'x' })
  assert.ok(error instanceof Error)
})

test('withOutcome keeps an error as the cause, and replaces only the message of a timeout', () => {
  const full = new SunwiseError('DISK_FULL', 'Cannot write', { extra: { node: 'n1' } })
  assert.equal(withOutcome(full, 'none'), full)
  const { code, message, outcome, cause, extra } = withOutcome(full, 'partial')
  assert.deepEqual([code, message, outcome, cause, extra], ['DISK_FULL', 'Cannot write', 'partial', full, full.extra])
  const late = new SunwiseError('TIMEOUT', 'Nothing was changed', { outcome: 'none' })
  assert.doesNotMatch(withOutcome(late, 'partial').message, /Nothing was changed/)
})

test('Error codes are numbered from 1, without gaps', () => {
  for (const [index, code] of codes.entries()) assert.equal(errorNumberOf.get(code), index + 1)
})
