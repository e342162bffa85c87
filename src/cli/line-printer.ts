/** Prints many short lines with few writes, because a write costs several times as much as listing a key. */
import type { Writable } from 'node:stream'
import { print } from './terminal.ts'

/** A caller that has added this many characters waits until they are written. */
const heldLengthMax = 64 * 1024

/** Holds lines until the caller waits for I/O, such as the next page of a list, or has added many. */
export class LinePrinter {
  readonly #stream: Writable
  #text = ''
  /** Characters that were added since the caller last waited. */
  #heldLength = 0
  #printed = Promise.resolve(true)
  #hasStopped = false

  constructor(stream: Writable) {
    this.#stream = stream
  }

  /** Adds a line. Resolves to false if the reader has gone, and rejects if a write has failed. */
  async add(line: string): Promise<boolean> {
    if (this.#text === '') setImmediate(() => this.#write())
    this.#text += `${line}\n`
    this.#heldLength += line.length + 1
    return this.#heldLength < heldLengthMax && !this.#hasStopped ? true : await this.flush()
  }

  /** Waits until all lines are written. It has the result of `add`. */
  flush(): Promise<boolean> {
    this.#write()
    this.#heldLength = 0
    return this.#printed
  }

  #write(): void {
    const text = this.#text
    if (text === '') return
    this.#text = ''
    this.#printed = this.#printed.then((isOpen) => isOpen && print(this.#stream, text))
    void this.#printed
      .catch(() => false)
      .then((isOpen) => {
        this.#hasStopped = !isOpen
      })
  }
}
