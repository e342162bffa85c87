import assert from 'node:assert/strict'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import { readNewPassword } from '../../../src/cli/users/new-password.ts'
import { FakeTerminal } from '../fake-terminal.ts'

/** Returns a terminal on which `keys` are typed. `rawModes` records the switches of its echo. */
function typing(keys: string): { readonly terminal: FakeTerminal; readonly rawModes: boolean[] } {
  const terminal = new FakeTerminal({ isTTY: true })
  const rawModes: boolean[] = []
  const stdin = Object.assign(new PassThrough(), { isTTY: true, setRawMode: (isRaw: boolean) => rawModes.push(isRaw) })
  stdin.write(keys)
  terminal.stdin = stdin
  return { terminal, rawModes }
}

function piping(input: Iterable<Buffer>): Promise<string> {
  const terminal = new FakeTerminal()
  terminal.stdin = Readable.from(input)
  return readNewPassword(terminal, 'ada')
}

test('readNewPassword() asks twice on a terminal, without echo', async () => {
  const { terminal, rawModes } = typing('open sesamx\x7fe\ropen sesame\r')
  assert.equal(await readNewPassword(terminal, 'ada'), 'open sesame')
  assert.equal(terminal.errorText + terminal.output, 'New password of ada: \nRepeat it: \n')
  assert.deepEqual(rawModes, [true, false])
})

test('readNewPassword() refuses a typing error or Ctrl-C, and turns the echo on again', async () => {
  const cases = { 'open sesame\ropen sesami\r': /differ/, 'open\x03': /No password/, 'short\r': /at least/ }
  for (const [keys, message] of Object.entries(cases)) {
    const { terminal, rawModes } = typing(keys)
    await assert.rejects(readNewPassword(terminal, 'ada'), message)
    assert.deepEqual(rawModes, [true, false])
  }
})

test('readNewPassword() reads one line of standard input', async () => {
  const bytes = Buffer.from('\ufeffsésame ouvre\r\n')
  assert.equal(await piping([bytes.subarray(0, 6), bytes.subarray(6)]), 'sésame ouvre')
  await assert.rejects(piping([Buffer.from('open sesame \r\n')]), /white space/)
  await assert.rejects(piping([]), /has no password/)
  await assert.rejects(piping([Buffer.from('first line\nsecond line\n')]), /control characters/)
  await assert.rejects(piping([Buffer.from('sésame ouvre', 'latin1')]), /UTF-8/)
  await assert.rejects(piping(Array(1000).fill(Buffer.alloc(100, 'y'))), /at most/)
})
