/** Connects the command line to the real process. */
import { isatty } from 'node:tty'
import { devLinkOfParent } from './node/dev-link.ts'
import type { DeepCheck } from './node/doctor-command.ts'
import type { StartServer } from './node/start-command.ts'
import { runCommandLine } from './program.ts'
import { isClosedPipe, note, type Terminal } from './terminal.ts'

/** With `nohup`, stdin is not a terminal and SIGHUP must be ignored. Node resets the inherited signal handler. */
const isInTerminal = isatty(0)
let servesOthers = false

const terminal: Terminal = {
  environment: process.env,
  stdin: process.stdin,
  stdout: process.stdout,
  stderr: process.stderr,
  onSignal: (listener) => {
    const signals = ['SIGINT', 'SIGTERM', ...(isInTerminal ? ['SIGHUP'] : [])]
    for (const signal of signals) process.on(signal, listener)
    return () => {
      for (const signal of signals) process.off(signal, listener)
    }
  },
  serveOthers: () => {
    servesOthers = true
    // Make the output non-blocking, for which Node has no public method. Writes to a terminal block
    // by default, so Ctrl-S or a frozen SSH session would stop the server at its next line.
    for (const stream of [process.stdout, process.stderr].filter(({ isTTY }) => isTTY))
      (stream as { _handle?: { setBlocking?(isBlocking: boolean): void } })._handle?.setBlocking?.(false)
  },
  exit: (code) => process.exit(code),
}

if (!isInTerminal) process.on('SIGHUP', () => {})

// A closed pipe (`sunwise ls | head`) must not change the exit code: see `print`. After any other
// failure, such as a full disk, the output is incomplete. A server must keep running.
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (servesOthers || isClosedPipe(error)) return
  const advice = error.code === 'ENOSPC' ? '. Free some space, and run the command again' : ''
  note(terminal, `error: Cannot write to standard output, so the output is incomplete: ${error.message}${advice}`)
  process.exit(1)
})
// Messages on stderr are optional.
process.stderr.on('error', () => {})

// `dev --nodes` starts its nodes with an IPC channel. Such a node stops when its parent exits.
if (process.channel !== undefined) process.once('disconnect', () => process.kill(process.pid, 'SIGTERM'))

// The title replaces the arguments that `ps` shows, and with them a password in an endpoint or a URL.
if (/--endpoint[= ]\S*@|:\/\/.*@/s.test(process.argv.join(' '))) process.title = 'sunwise'

// Loaded only by the commands that need them.
const startServer: StartServer = async (options) =>
  (await import('../node/server.ts')).startServer({ ...options, devLink: devLinkOfParent() })
const deepCheck: DeepCheck = async (directory) => (await import('./node/deep-check.ts')).deepCheck(directory)

const code = await runCommandLine(process.argv.slice(2), terminal, { startServer, deepCheck })
// Wait until output to a pipe is written. A server does not wait, because its reader may be gone.
if (!servesOthers) await new Promise((resolve) => process.stdout.write('', resolve))
process.exit(code)
