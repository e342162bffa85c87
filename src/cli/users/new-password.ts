/** Reads a new password. It never comes from an argument, because other users can see those. */
import { createInterface } from 'node:readline'
import { SunwiseError } from '../../base/errors.ts'
import { readText } from '../../os/text.ts'
import { checkNewPassword } from '../../server/auth/passwords.ts'
import type { Terminal } from '../terminal.ts'

/** Asks twice on a terminal. Otherwise reads standard input, without the line breaks at its end. */
export async function readNewPassword(terminal: Terminal, name: string): Promise<string> {
  return terminal.stdin.isTTY === true ? askTwice(terminal, name) : readPiped(terminal)
}

async function askTwice({ stdin, stderr }: Terminal, name: string): Promise<string> {
  // In terminal mode readline turns the echo off, and without an output it shows nothing itself.
  const reader = createInterface({ input: stdin, terminal: true, historySize: 0 })
  const lines = reader[Symbol.asyncIterator]()
  const ask = async (prompt: string): Promise<string> => {
    stderr.write(prompt)
    const line = await lines.next()
    stderr.write('\n')
    if (line.done === true) throw new SunwiseError('BAD_REQUEST', 'No password was entered, so nothing was changed')
    return line.value
  }
  try {
    const password = await ask(`New password of ${name}: `)
    checkNewPassword(password)
    if ((await ask('Repeat it: ')) === password) return password
    throw new SunwiseError('BAD_REQUEST', 'The two passwords differ, so nothing was changed')
  } finally {
    reader.close()
  }
}

async function readPiped({ stdin }: Terminal): Promise<string> {
  const text = await readText(stdin, { name: 'the password on standard input', code: 'BAD_REQUEST' })
  const password = text.replace(/[\r\n]+$/, '')
  if (password === '')
    throw new SunwiseError('BAD_REQUEST', 'Standard input has no password. Pipe one in, or use a terminal')
  checkNewPassword(password)
  return password
}
