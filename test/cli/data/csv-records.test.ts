/** `sunwise import` with CSV files, as spreadsheets and people save them. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { CsvRows } from '../../../src/cli/data/csv-rows.ts'
import { fc } from '../../support/property.ts'
import { assertImports, assertLoses, run } from './run-import.ts'

const storedOf = (records: Record<string, object>) =>
  Object.fromEntries(
    Object.entries(records).map(([key, record]) => [key, Buffer.from(JSON.stringify(record)).toString('latin1')]),
  )

const csv = 'id,name,note\n00123,Zoë,"a, b; ""c"""\n12345678901234567890,5" nail,"two\nlines"\n7,€,\n'
const expected = storedOf({
  '00123': { id: '00123', name: 'Zoë', note: 'a, b; "c"' },
  '12345678901234567890': { id: '12345678901234567890', name: '5" nail', note: 'two\nlines' },
  7: { id: '7', name: '€', note: '' },
})
const withDelimiter = (delimiter: string): string => csv.replace(/,(?! b)/g, delimiter)
const withLineEnd = (end: string): string => csv.replace(/(?<!two)\n/g, end)

test('import reads a CSV file however it was saved', async () => {
  const [header, ...rows] = withLineEnd('|').split('|')
  const saved = {
    plain: csv,
    semicolons: withDelimiter(';'),
    tabs: withDelimiter('\t'),
    typed: withDelimiter(', '),
    partlyTyped: csv.replace(/,(?=\w)/g, ', '),
    windows: `\ufeff${withLineEnd('\r\n')}`,
    mac: withLineEnd('\r'),
    mixed: csv.replace('\n', '\r\n'),
    unfinished: csv.trimEnd(),
    emptyLines: `\n,,\n${withLineEnd('\n\n  \n')},,\n`,
    emptyColumn: withLineEnd(',\n'),
    spacedNames: csv.replace('id,name,note', '"id",name ,note '),
    excelHint: `sep=;\n${withDelimiter(';')}`,
    joined: rows.map((row) => `\ufeff${header}\n${row}\n`).join(''),
    unicodeText: Buffer.from(`\ufeff${withDelimiter('\t')}`, 'utf16le'),
  }
  for (const [name, input] of Object.entries(saved)) {
    const { code, stored, errors } = await run(input, '- --key <id>')
    assert.deepEqual({ code, stored }, { code: 0, stored: expected }, `${name}: ${errors}`)
  }
  await assertImports(Buffer.from(csv.replace('€', '\x80'), 'latin1'), expected, '- --key-field id --encoding cp1252')
  await assertImports('id;name, first\n1;a,b\n', storedOf({ 1: { id: '1', 'name, first': 'a,b' } }), '- --key <id>')
  await assertImports('key,__proto__\na,b\n', { a: '{"key":"a","__proto__":"b"}' })
  await assertImports('Key,N\na,1\n', { a: '{"Key":"a","N":1}' }, '- --numbers n')
  assert.match((await run('key,n\na,1\nTotal,1\n')).errors, /warning: line 3 looks like a row of totals/)
  await assertImports('id,name\n', {}, '- --key <id>')
})

test('CsvRows returns the same cells and lines however the text is split into chunks', () => {
  const cell = fc.string({ unit: fc.constantFrom('a', ',', ';', '"', '\n', '\r\n', ' ', 'é'), maxLength: 5 })
  const row = fc.tuple(fc.array(fc.tuple(cell, fc.boolean()), { maxLength: 3 }), fc.constantFrom('\n', '\r\n'))
  fc.assert(
    fc.property(fc.array(row, { maxLength: 6 }), fc.integer({ min: 1, max: 20 }), (rows, size) => {
      let text = ''
      const written = rows.map(([cells, end]) => {
        const line = text.split('\n').length
        const quoted = cells.map(([each, isQuoted]) =>
          isQuoted || /^"|[,\n]/.test(each) ? `"${each.replaceAll('"', '""')}"` : each,
        )
        text += ['k', ...quoted].join() + end
        return { line, cells: ['k', ...cells.map(([each]) => each)] }
      })
      const reader = new CsvRows(',')
      const read = (text.match(new RegExp(`.{1,${size}}`, 'gs')) ?? []).flatMap((chunk) => reader.push(chunk))
      assert.deepEqual([...read, ...reader.end()], written)
    }),
  )
})

test('import refuses a CSV file whose header does not fit, names its line, and stores nothing', async () => {
  for (const [input, words, message] of [
    [`Customers\n\n${csv}`, '--key <id>', /line 1 is not a header, but line 3 looks like one/],
    [`Customers;;\n;;\n${withDelimiter(';')}`, '--key <id>', /line 1 is not a header, but line 3/],
    [`Customers\n${csv}`, '--trim', /line 1 is not a header, but line 2/],
    [`\n${csv}`, '--key <nme>', /header in line 2 has no column 'nme', but 'id', 'name', 'note'; did you mean 'name'/],
    [csv, '--key <id> --numbers price', /no column 'price'/],
    [csv, '--key <id> --ttl-field ends', /no column 'ends'/],
    [csv, '--trim', /--key '<id>'/],
    ['id,a,a\n1,2,3\n', '--key <id>', /line 1 has two columns 'a'/],
    ['"id,a\n1,2\n', '--key <id>', /quotes in line 1/],
    ['id,a\na,id\n', '--key <id>', /line 2: it looks like another header/],
    [csv, '--key user:{id}', /each field in angle brackets/],
    [csv, '--key <id> --key-field id', /only one/],
    [csv, '--key <id> --encoding klingon', /--encoding is "klingon"/],
    [csv, '--key <id> --skip 4', /--skip is 4, but the input has only 3 records/],
    ['{"id":1}', '--key <id> --numbers id', /--numbers is for CSV/],
  ] as const) {
    const { code, stored, errors } = await run(input, `- ${words}`)
    assert.deepEqual([code, stored], [2, {}], errors)
    assert.match(errors, message)
  }
})

test('import names the line of each bad row of a CSV file, and fails', async () => {
  const input =
    'id,note,\r\n1,"a\r\nb",\r\n\r\n2\r\n3,a,b,c\r\n,total,\r\n 4,a,\r\n5,a,b\r\n6,ok,\r\n7,"open,\r\n8,"x",\r\n9,a,\r\n'
  const { code, stored, errors } = await run(input, '- --key <id>')
  assert.deepEqual([code, stored], [1, storedOf({ 1: { id: '1', note: 'a\r\nb' }, 6: { id: '6', note: 'ok' } })])
  const problems = [
    'line 5: has 1 cell, but the header has 3',
    'line 6: has 4 cells',
    'line 7: .* is empty',
    'line 8: .*--trim',
    'line 9: column 3 has a value',
    'line 11: a cell in quotes has no closing quote',
  ]
  assert.match(errors, new RegExp(problems.join('.*\n')))
  await assertLoses('key,n\na,1\na,2\n', { a: '{"key":"a","n":"2"}' })
})

test('import keeps the spaces around a cell and says so, or removes them with --trim', async () => {
  assert.match(await assertImports('key,a\nk, b \n', { k: '{"key":"k","a":" b "}' }), /first in line 2: 1.*--trim/)
  await assertImports('key,a\n k, b \n', { k: '{"key":"k","a":"b"}' }, '- --trim')
})

test('import warns of valid input that was probably meant otherwise', async () => {
  for (const [input, warning] of [
    ['key\tn\n1\t"Weird Al\n2\tplain\n3\tTV 27"\n', /hold whole rows, first in line 2: 1/],
    ['key,n\n1,a\n2,"\n3,"\n', /hold whole rows, first in line 3: 1/],
    ['key\tn\n1\t\\N\n2\ta\\nb\n', /backslash escape.*first in line 2: 2/],
  ] as const)
    assert.match((await run(input)).errors, warning)
  assert.doesNotMatch((await run(csv, '- --key <id>')).errors, /warning/)
  assert.match((await run('{"id":1,"e":"1900000000"}', '- --key <id> --ttl-field e')).errors, /'e' is text instead/)
})

test('import keeps the digits of --numbers, and guesses no decimal mark', async () => {
  const numberOf = async (cell: string, delimiter: string, flags = '') => {
    const { stored, errors } = await run(`key${delimiter}n\nk${delimiter}"${cell}"\n`, `- --numbers n${flags}`)
    return stored['k']?.slice('{"key":"k","n":'.length, -1) ?? /Name the decimal mark|no number/.exec(errors)?.[0]
  }
  const ask = 'Name the decimal mark'
  for (const [cell, delimiter, flags, json] of [
    ['12345678901234567890.50', ',', '', '12345678901234567890.50'],
    [' +007 ', ',', '', '7'],
    ['-.5E+3', ',', '', '-0.5E+3'],
    ['', ',', '', 'null'],
    ['1.234', ',', '', '1.234'],
    ['1.234', ';', '', ask],
    ['1,234', ',', '', ask],
    ['1,5', ';', '', ask],
    ['1.234', ';', ' --decimal ,', '1234'],
    ['1\u00a0234,50', ';', ' --decimal ,', '1234.50'],
    ['1,234.5', ',', ' --decimal .', '1234.5'],
    ['1,5', ',', ' --decimal .', 'no number'],
    ['NaN', ',', '', 'no number'],
    ['5 kg', ',', '', 'no number'],
    ['-', ',', '', 'no number'],
  ] as const)
    assert.equal(await numberOf(cell, delimiter, flags), json, cell)
})

test('--key builds the key of a feed, with its tag and a time that sorts', async () => {
  const key = '- --key {<feed>}:<at:iso>:<id:3>'
  const keysOf = async (input: string) => Object.keys((await run(input, key)).stored)
  const wanted = ['{ada}:2027-01-05T08:00:00.000Z:007']
  assert.deepEqual(await keysOf('{"feed":"ada","at":1799136000000,"id":7}'), wanted)
  assert.deepEqual(await keysOf('feed,at,id\nada,2027-01-05T09:00+01:00,7'), wanted)
  assert.deepEqual(await keysOf('feed,at,id\nada,2027-01-05 09:00:00+01,7'), wanted)
  for (const row of ['ada,1799136000,7', 'ada,2027-02-30T08:00Z,7', 'ada,2027-01-05 08:00,7', 'ada,1799136000000,1000'])
    assert.match((await run(`feed,at,id\n${row}`, key)).errors, /^line 2: "(at|id)" is .*; expected/)
  assert.match((await run('{"feed":"","at":1799136000000,"id":7}', key)).errors, /"feed" is ''/)
})

test('--dry-run shows the first records, checks the whole input, and writes nothing', async () => {
  const rows = Array.from({ length: 300 }, (_, n) => `${n},x\n`).join('')
  const good = await run(`id,a\n${rows}`, '- --key u:<id> --ttl 90m --dry-run')
  assert.deepEqual([good.code, good.stored, good.output.split('\n').length], [0, {}, 6])
  assert.match(good.output, /^u:0\t\{"id":"0","a":"x"\}\texpires after 90m\n/)
  assert.match(good.errors, /^300 records would be stored/)
  const bad = await run(`id,a\n${rows}300\n`, '- --key <id> --dry-run')
  assert.deepEqual([bad.code, bad.stored], [1, {}])
  assert.match(bad.errors, /^line 302: has 1 cell/)
})

test('The dry run of the guide prints what the guide shows', async () => {
  const guide = readFileSync(new URL('../../../docs/guides/load-your-data.md', import.meta.url), 'utf8')
  const [, file, flags, shown] = /```csv\n(.*?)```.*?\$ sunwise import \S+ (.*?)\n(.*?)```/s.exec(guide)!
  assert.equal((await run(file!, `- ${flags!.replaceAll("'", '')}`)).output, shown)
})
