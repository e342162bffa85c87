import assert from 'node:assert/strict'
import { test } from 'node:test'
import { durationExpected, formatDurationMs, parseDurationMs, parseTimeoutMs } from '../../src/base/duration.ts'

test('parseDurationMs() requires a unit', () => {
  const cases: [string, number][] = [
    ['250ms', 250],
    ['30s', 30_000],
    ['5m', 300_000],
    ['2h', 7_200_000],
    ['7d', 604_800_000],
    ['007s', 7000],
    ['0s', 0],
    ['1.5s', 1500],
    ['2.3s', 2300],
    ['1h30m', 5_400_000],
    ['1 hour 30 Minutes', 5_400_000],
    ['1w', 604_800_000],
    ['30min', 1_800_000],
    ['30MIN', 1_800_000],
    ['2 hours', 7_200_000],
    ['1H', 3_600_000],
    ['1m1s1ms', 61_001],
    ['5MS', 5],
  ]
  for (const [text, expected] of cases) assert.equal(parseDurationMs(text), expected, text)
  const refused = [
    '',
    '5',
    '0',
    '1500',
    '-1s',
    '+1s',
    '1e3s',
    ' 1s',
    '1s ',
    '1M',
    '1 M',
    '1M2d',
    '1mo',
    '1y',
    's',
    '.5s',
    '1h30',
    '1,5h',
    '1ss',
    '30m1h',
    '1h1h',
    '1 500ms',
    'NaN',
  ]
  for (const text of [...refused, 'Infinity', '1constructor', `${'9'.repeat(17)}s`, '999999999999d', '0.0001ms']) {
    assert.equal(parseDurationMs(text), undefined, text)
  }
})

test('formatDurationMs() uses the largest unit without a fraction, and its output parses back', () => {
  const cases: [number, string][] = [
    [0, '0s'],
    [1, '1ms'],
    [1500, '1500ms'],
    [5000, '5s'],
    [5_400_000, '90m'],
    [604_800_000, '7d'],
  ]
  for (const [durationMs, text] of cases) {
    assert.equal(formatDurationMs(durationMs), text)
    assert.equal(parseDurationMs(text), durationMs)
  }
})

test('durationExpected() gives both readings of a bare number and of M, and else the units', () => {
  assert.match(durationExpected('86400'), /such as 86400s for seconds or 86400ms for milliseconds$/)
  assert.match(durationExpected('90', ' up to 10m'), /^a duration with a unit up to 10m, such as 90s /)
  assert.match(durationExpected('1M'), /1m for a minute or 30d for a month/)
  assert.match(durationExpected('soon'), /The units are ms, s, m, h, d and w$/)
})

test('parseTimeoutMs() also accepts plain milliseconds', () => {
  assert.equal(parseTimeoutMs('5000'), 5000)
  assert.equal(parseTimeoutMs('5s'), 5000)
  for (const text of ['', '-1', '1.5', '5x', ' 5']) assert.equal(parseTimeoutMs(text), undefined, text)
})
