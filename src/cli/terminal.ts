/**
 * The streams, the environment and the signals of the process, as commands use them. Data goes to
 * stdout. Progress, logs and errors go to stderr. Commands receive a `Terminal` as an argument, so
 * tests can run them without a process.
 */
import type { Readable, Writable } from 'node:stream'
import { styleText } from 'node:util'
import { commanding, escapeLine } from '../base/control-characters.ts'
import { textOfBytes } from '../client/api/key-bytes.ts'

/** An output stream that may be a terminal, or have a file descriptor. */
export type OutputStream = Writable & {
  readonly fd?: number
  readonly isTTY?: boolean
  readonly columns?: number
  readonly rows?: number
}

/** An input stream that may be a terminal. */
type InputStream = Readable & { readonly isTTY?: boolean }

/** The process as seen by commands. */
export type Terminal = {
  readonly environment: Readonly<Record<string, string | undefined>>
  readonly stdin: InputStream
  readonly stdout: OutputStream
  readonly stderr: OutputStream
  /**
   * Calls `listener` for each SIGINT and SIGTERM, and for SIGHUP if stdin is a terminal. The
   * returned function removes the listener.
   */
  onSignal(listener: (signal: 'SIGINT' | 'SIGTERM' | 'SIGHUP') => void): () => void
  /** Call this in servers. Failed output then no longer ends the process. */
  serveOthers(): void
  /** Ends the process immediately. */
  exit(code: number): void
}

export const clearScreen = '\x1b[H\x1b[2J'

/** Returns whether standard output is a terminal that can be redrawn. */
export const isScreen = ({ stdout, environment }: Terminal): boolean =>
  stdout.isTTY === true && environment['TERM'] !== 'dumb'

/** Replaces control characters, except newlines, with JSON escapes, so that JSON stays valid. */
export function escapeCommands(text: string): string {
  return text.split('\n').map(escapeLine).join('\n')
}

/** Returns `value` as JSON that is safe on a terminal. */
export function jsonText(value: unknown, indent = 0): string {
  return escapeCommands(JSON.stringify(value, undefined, indent))
}

/** Returns whether a write failed because the reader has gone, as `head` does after its lines. */
export const isClosedPipe = ({ code }: NodeJS.ErrnoException): boolean => code === 'EPIPE' || code === 'ECONNRESET'

/**
 * Writes to `stream`, and resolves when the data is written. Resolves to false if the reader has
 * gone. That is not an error: a command that only prints should stop, and any other should finish
 * its work.
 */
export function print(stream: Writable, data: string | Uint8Array): Promise<boolean> {
  return new Promise((resolve, reject) => {
    stream.write(data, (error) => (error && !isClosedPipe(error) ? reject(error) : resolve(!error)))
  })
}

/** Maximum bytes of lines that wait for a slow reader. Further lines are dropped. */
const waitingBytesMax = 1024 * 1024

/**
 * Writes a line unless the stream is closed or too much data waits in it. Never fails or delays the
 * caller. Returns whether it took the line.
 */
export function printLine(stream: Writable, line: string): boolean {
  if (!stream.writable || stream.writableLength >= waitingBytesMax) return false
  stream.write(`${line}\n`)
  return true
}

/** Prints a message on stderr. Never fails the command. */
export function note(terminal: Terminal, line: string): void {
  printLine(terminal.stderr, line)
}

/** Asks the user a question and returns the typed line. Returns undefined if the process is not on a terminal. */
export async function readLine({ stdin, stderr }: Terminal, prompt: string): Promise<string | undefined> {
  if (stdin.isTTY !== true || stderr.isTTY !== true) return undefined
  stderr.write(prompt)
  let text = ''
  for await (const part of stdin) {
    text += String(part)
    if (text.includes('\n')) break
  }
  return text.split('\n')[0]!.trim()
}

/** Styles `text` if `stream` shows styles. Respects NO_COLOR, FORCE_COLOR and redirection. */
export function styled(
  terminal: Terminal,
  stream: OutputStream,
  style: 'red' | 'green' | 'yellow' | 'bold' | 'dim',
  text: string,
): string {
  const { NO_COLOR, FORCE_COLOR } = terminal.environment
  const forced = FORCE_COLOR !== undefined && FORCE_COLOR !== '' && FORCE_COLOR !== '0'
  const shown = NO_COLOR ? false : forced || stream.isTTY === true
  return shown ? styleText(style, text, { validateStream: false }) : text
}

/** Formats `bytes` for a line of a listing: as text, or quoted if a terminal would not show the text unchanged. */
export function lineText(bytes: Uint8Array): string {
  const text = textOfBytes(bytes)
  if (text === undefined) return `base64url:${Buffer.from(bytes).toString('base64url')}`
  return commanding.test(text) ? jsonText(text) : text
}
