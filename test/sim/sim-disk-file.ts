/** An open file of a simulated disk. */
import assert from 'node:assert/strict'
import type { SunwiseError } from '../../src/base/errors.ts'
import type { DiskFile, Done, ReadDone } from '../../src/env.ts'
import type { SimDisk } from './sim-disk.ts'
import { coded, type DiskCallKind, type DiskFault, ioError, type Verdict } from './sim-disk-calls.ts'
import { type FileNode, losePages, sectorBytes } from './sim-disk-nodes.ts'

export class SimFile implements DiskFile {
  readonly path: string
  readonly handle: number
  readonly #disk: SimDisk
  readonly #node: FileNode
  readonly #process: number
  #failure: SunwiseError | undefined
  #isClosed = false

  constructor(disk: SimDisk, path: string, node: FileNode, process: number) {
    this.#disk = disk
    this.path = path
    this.#node = node
    this.#process = process
    this.handle = disk.takeHandle(this)
  }

  syncNow(): void {
    this.#disk.now((done) => this.#sync(done, (finish) => finish()))
  }

  sizeNow(): number {
    const { fault, crashes } = this.#begin('size')
    this.#disk.finish('inspect', this.path, fault, crashes)
    return this.#node.liveBytes
  }

  readNow(buffer: Uint8Array, start: number, end: number, at: number): number {
    checkRange(buffer, start, end, at)
    const { fault, crashes } = this.#beginRead(at, at + end - start)
    this.#disk.finish('read', this.path, fault, crashes)
    this.#disk.readTime?.block(this.#bytesAt(at, end - start))
    return this.#copy(buffer, start, end, at)
  }

  read(buffer: Uint8Array, start: number, end: number, at: number, done: ReadDone): void {
    checkRange(buffer, start, end, at)
    const { fault, crashes } = this.#beginRead(at, at + end - start)
    if (crashes) this.#disk.dieAfter(() => {})
    let count = 0
    const effect = (): void => {
      if (fault === undefined) count = this.#copy(buffer, start, end, at)
    }
    const finish = (): void => done(fault === undefined ? undefined : ioError('read', this.path, fault.error), count)
    const submit = (): void => this.#disk.submit(this.#node, effect, finish)
    if (this.#disk.readTime === undefined) submit()
    else this.#disk.readTime.delay(this.#bytesAt(at, end - start), submit)
  }

  writeNow(buffer: Uint8Array, start: number, end: number, at: number): void {
    checkRange(buffer, start, end, at)
    const { fault, crashes } = this.#begin('write')
    if (crashes)
      this.#disk.dieAfter(() => this.#writePart(buffer.slice(start, end), at, this.#disk.drawBelow(end - start + 1)))
    const error = this.#write(buffer.slice(start, end), at, fault)
    if (error !== undefined) throw error
  }

  sync(done: Done): void {
    this.#sync(done, this.#disk.delaySync)
  }

  #sync(done: Done, delay: SimDisk['delaySync']): void {
    const { fault, crashes } = this.#begin('sync')
    if (crashes) this.#disk.dieAfter(() => {})
    if (this.#failure !== undefined) return done(this.#failure)
    const upTo = this.#disk.sequence
    const effect = (share: number): void => {
      if (share < 1 || fault?.error === 'lie') return
      if (fault === undefined) return this.#disk.makeDurable(this.#node, upTo)
      this.#failure ??= ioError('sync', this.path, 'EIO')
      losePages(this.#node, upTo)
    }
    delay(() => this.#disk.submit(this.#node, effect, () => done(this.#failure)))
  }

  close(): void {
    this.#isClosed = true
    this.#disk.giveHandle(this.handle, this)
  }

  #begin(kind: DiskCallKind): Verdict {
    assert.ok(!this.#isClosed, `"${this.path}" is closed and must not be used`)
    return this.#disk.begin(kind, this.path, this.#process)
  }

  #beginRead(from: number, to: number): Verdict {
    const verdict = this.#begin('read')
    const isBroken = this.#node.unreadable.some((sector) => sector < to && from < sector + sectorBytes)
    return isBroken ? { ...verdict, fault: { kind: 'read', error: 'EIO' } } : verdict
  }

  #bytesAt(at: number, wanted: number): number {
    return Math.max(0, Math.min(wanted, this.#node.liveBytes - at))
  }

  #copy(buffer: Uint8Array, start: number, end: number, at: number): number {
    const count = this.#bytesAt(at, end - start)
    buffer.set(this.#node.live.subarray(at, at + count), start)
    return count
  }

  #write(bytes: Uint8Array, at: number, fault: DiskFault | undefined): SunwiseError | undefined {
    if (this.#failure !== undefined) return this.#failure
    if (fault !== undefined) {
      this.#writePart(bytes, at, fault.writtenBytes ?? this.#disk.drawBelow(bytes.length + 1))
      const error = ioError('write', this.path, fault.error)
      if (error.code !== 'DISK_FULL') this.#failure = error
      return error
    }
    try {
      this.#disk.writeInto(this.#node, bytes, at, this.path)
      return undefined
    } catch (error) {
      return coded(error)
    }
  }

  #writePart(bytes: Uint8Array, at: number, count: number): void {
    try {
      this.#disk.writeInto(this.#node, bytes.subarray(0, count), at, this.path)
    } catch (error) {
      // A full disk accepts only a part.
      coded(error)
    }
  }
}

function checkRange(buffer: Uint8Array, start: number, end: number, at: number): void {
  assert.ok(start >= 0 && start <= end && end <= buffer.length && at >= 0, 'A range must lie within its buffer')
}
