/**
 * Shows the progress of long-running work on stderr: a live bar on a terminal, or a line every ten
 * seconds elsewhere, which keeps logs short.
 */
import { escapeLine } from '../base/control-characters.ts'
import { formatBytes, formatCount, formatDuration } from './quantity.ts'
import type { Terminal } from './terminal.ts'

/** The progress of some work. */
export type ProgressState = {
  readonly label: string
  /** Number of finished items, and their name in the plural, such as `records`. */
  readonly count: number
  readonly unit: string
  /** Total number of items. If it is set, the progress is computed from items instead of bytes. */
  readonly countTotal?: number | undefined
  /** Processed bytes. */
  readonly bytes: number
  /** Total number of bytes, or undefined if it is unknown, for example for a pipe. */
  readonly bytesTotal?: number | undefined
  readonly failures?: number
  /** Default: the time since the bar was created. */
  readonly elapsedMs?: number
}

const partialBlocks = ['', '▏', '▎', '▍', '▌', '▋', '▊', '▉']

/** Returns a bar of `width` cells, filled to `share` (0 to 1) in steps of an eighth of a cell. */
export function renderBar(share: number, width: number): string {
  const eighths = Math.round(Math.min(1, Math.max(0, share)) * width * 8)
  const bar = '█'.repeat(eighths >> 3) + partialBlocks[eighths & 7]!
  return `▕${bar.padEnd(width)}▏`
}

/** Returns the progress as a line of at most `width` characters, without a newline. A `barWidth` of 0 omits the bar. */
export function renderProgress(state: ProgressState, width: number, barWidth: number): string {
  const parts = [state.label]
  const { count, countTotal, unit, failures = 0, elapsedMs = 0 } = state
  const seconds = elapsedMs / 1000
  const [done, total] = countTotal === undefined ? [state.bytes, state.bytesTotal] : [count, countTotal]
  if (total !== undefined) {
    // Empty work is complete. A file that grows can have more bytes than its total.
    const share = total === 0 ? 1 : Math.min(1, done / total)
    if (barWidth > 0) parts.push(renderBar(share, barWidth))
    parts.push(`${Math.floor(share * 100)}%`)
  }
  parts.push(`${formatCount(count)}${countTotal === undefined ? '' : `/${formatCount(countTotal)}`} ${unit}`)
  const details: string[] = []
  if (seconds >= 0.5) {
    details.push(`${formatCount(count / seconds)}/s`)
    if (countTotal === undefined) details.push(`${formatBytes(state.bytes / seconds)}/s`)
    if (total !== undefined && done > 0 && done < total) {
      details.push(`ETA ${formatDuration((elapsedMs * (total - done)) / done)}`)
    }
  }
  if (failures > 0) details.push(`${formatCount(failures)} failed`)
  const line = [parts.join(' '), ...details].join(' · ')
  return line.length <= width ? line : line.slice(0, width)
}

/** Milliseconds between updates on a terminal, and between lines elsewhere. */
const redrawMs = 100
const lineMs = 10_000

/** Shows the progress until `stop`. */
export class ProgressBar {
  readonly #terminal: Terminal
  readonly #state: () => ProgressState
  readonly #timer: NodeJS.Timeout
  readonly #isTerminal: boolean

  /** Calls `state` for each update. The timer does not keep the process alive. */
  constructor(terminal: Terminal, state: () => ProgressState) {
    this.#terminal = terminal
    const startedMs = performance.now()
    this.#state = () => ({ elapsedMs: performance.now() - startedMs, ...state() })
    this.#isTerminal = terminal.stderr.isTTY === true && terminal.environment['TERM'] !== 'dumb'
    this.#timer = setInterval(() => this.#show(), this.#isTerminal ? redrawMs : lineMs)
    this.#timer.unref()
  }

  /** Prints a line above the bar. Escapes control characters, because lines quote foreign data. */
  note(text: string): void {
    const line = escapeLine(text)
    const { stderr } = this.#terminal
    if (stderr.writable) stderr.write(this.#isTerminal ? `\r\x1b[K${line}\n` : `${line}\n`)
  }

  /** Stops the updates and removes the bar. The command then prints its summary. */
  stop(): void {
    clearInterval(this.#timer)
    if (this.#isTerminal && this.#terminal.stderr.writable) this.#terminal.stderr.write('\r\x1b[K')
  }

  [Symbol.dispose](): void {
    this.stop()
  }

  #show(): void {
    const { stderr } = this.#terminal
    if (!stderr.writable || stderr.writableNeedDrain) return
    if (this.#isTerminal) {
      const width = Math.max(20, (stderr.columns ?? 80) - 1)
      stderr.write(`\r\x1b[K${renderProgress(this.#state(), width, width >= 60 ? 20 : 0)}`)
    } else {
      stderr.write(`${renderProgress(this.#state(), 200, 0)}\n`)
    }
  }
}
