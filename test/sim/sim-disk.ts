/**
 * Implements `Disk` in memory: deterministic, and with the worst behavior that the interface
 * allows.
 *
 *   content     The page cache is separate from the durable content. Each 512-byte sector keeps its
 *               versions since the last sync. After a power cut, each sector independently has its
 *               durable version or any later one, regardless of write order. The last sector of a
 *               write may be torn: its first bytes are new, and the rest is old.
 *   size        A power cut leaves the durable size or any later one.
 *   entries     Each creation, rename and removal since the last sync of the directory
 *               independently survives a power cut or not. Syncing a file does not make its entry
 *               durable. If a rename is lost, the file still has its old name.
 *   sync error  Pages are marked clean, like in real kernels. They stay readable, no later sync
 *               writes them, and a power cut may lose them.
 *   lying sync  Reports success and does nothing.
 *   errors      A failed write may be done in part. A failed rename, removal or creation is done
 *               completely or not at all.
 *
 * A killed process (`kill`) loses its open files and callbacks, but no written data.
 *
 * Calls are counted by kind. A test can run a scenario once, read the counts, and then repeat it
 * with a failure or crash at each call.
 */
import assert from 'node:assert/strict'
import type { SunwiseError } from '../../src/base/errors.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { Disk, DiskFile, Done, ReadDone } from '../../src/env.ts'
import {
  changingKinds,
  coded,
  type DiskCallKind,
  type DiskFault,
  diskCallKinds,
  ioError,
  type PlannedFault,
  type ReadTime,
  SimCrash,
  type Verdict,
  zeroCounts,
} from './sim-disk-calls.ts'
import { SimFile } from './sim-disk-file.ts'
import {
  addVersion,
  allocatedBytesOf,
  type Change,
  cloneDirectory,
  DirectoryNode,
  dropLostPages,
  eachFile,
  FileNode,
  makeChangeDurable,
  makeFileDurable,
  type Node,
  sectorBytes,
  setDurable,
  settleTree,
  withCapacity,
} from './sim-disk-nodes.ts'
import { directoryAt, fileAt, namesOf, nodeAt, parentAt } from './sim-disk-paths.ts'

export { type DiskCallKind, type DiskFault, diskCallKinds, type ReadTime, SimCrash } from './sim-disk-calls.ts'
export { sectorBytes } from './sim-disk-nodes.ts'

export type SimDiskOptions = {
  /** Source of all random choices. */
  readonly random?: SeededRandom
  /** Capacity for the content of all files, in whole sectors. */
  readonly capacityBytes?: number
  /** `immediate`: callbacks run before the method returns. `queued`: operations wait for a `step`. */
  readonly completions?: 'immediate' | 'queued'
  /** Called when an operation has been queued. */
  readonly onQueued?: () => void
  /** Called at the start of each call. */
  readonly onCall?: (kind: DiskCallKind, path: string) => void
  /** Default: reads take no time. */
  readonly readTime?: ReadTime
}

type Operation = {
  /** Operations of the same stream keep their order. */
  readonly stream: object
  /** Does the work. `share` is the part that a crash lets through, from 0 to 1. */
  readonly effect: (share: number) => void
  readonly done: () => void
}

/** A copy of a whole disk, including the page cache. */
export type SimDiskImage = { readonly root: unknown; readonly sequence: number }

export class SimDisk implements Disk {
  readonly #random: SeededRandom
  #completions: 'immediate' | 'queued'
  /** Open files of the current process by number. */
  readonly #handles = new Map<number, SimFile>()
  readonly #onQueued: () => void
  readonly #onCall: (kind: DiskCallKind, path: string) => void
  #root = new DirectoryNode()
  #queue: Operation[] = []
  #faults: PlannedFault[] = []
  #crash: { callsLeft: number; readonly changesOnly: boolean } | undefined
  #hasCrashed = false
  #sequence = 0
  #usedBytes = 0
  /** Number of the current process. Files opened by earlier ones no longer work. */
  #process = 0
  capacityBytes: number
  readonly calls: Record<DiskCallKind, number> = zeroCounts()
  readonly readTime: ReadTime | undefined
  /** Decides when an asynchronous sync of a file happens. */
  delaySync = (finish: () => void): void => finish()

  constructor(options: SimDiskOptions = {}) {
    this.#random = options.random ?? new SeededRandom('disk')
    this.#completions = options.completions ?? 'immediate'
    this.#onQueued = options.onQueued ?? (() => {})
    this.#onCall = options.onCall ?? (() => {})
    this.readTime = options.readTime
    this.capacityBytes = options.capacityBytes ?? Number.POSITIVE_INFINITY
  }

  // Implementation of `Disk`.

  openNow(path: string): DiskFile {
    const { fault, crashes } = this.#begin('open', path)
    this.#finish('open', path, fault, crashes)
    return new SimFile(this, path, fileAt(this.#root, 'open', path), this.#process)
  }

  createNow(path: string): DiskFile {
    const { fault, crashes } = this.#begin('create', path)
    if ((fault === undefined && !crashes) || this.#random.chance(1, 2)) this.#makeFile(path)
    this.#finish('create', path, fault, crashes)
    return new SimFile(this, path, fileAt(this.#root, 'create', path), this.#process)
  }

  create(
    path: string,
    bytes: number,
    done: (error: SunwiseError | undefined, file: DiskFile | undefined) => void,
  ): void {
    assert.ok(Number.isSafeInteger(bytes) && bytes >= 0)
    const { fault, crashes } = this.#begin('create', path)
    let error: SunwiseError | undefined
    let file: DiskFile | undefined
    const effect = (share: number): void => {
      try {
        const node = this.#makeFile(path)
        const isComplete = fault === undefined && !crashes && share === 1
        const wanted = isComplete ? bytes : this.#random.below(bytes + 1)
        this.#extend(node, wanted, path)
        if (!isComplete) return
        makeFileDurable(node, this.#sequence)
        this.#makeEntryDurable(path)
        file = new SimFile(this, path, node, this.#process)
      } catch (cause) {
        error = coded(cause)
      }
    }
    if (crashes) this.#dieAfter(() => effect(0))
    this.#submit({}, effect, () => {
      if (fault !== undefined) error ??= ioError('create', path, fault.error)
      done(error, error === undefined ? file : undefined)
    })
  }

  rename(from: string, to: string, done: Done): void {
    this.#change('rename', from, done, () => {
      const source = parentAt(this.#root, 'rename', from)
      const target = parentAt(this.#root, 'rename', to)
      const node = source.directory.live.get(source.name)
      if (node === undefined) throw ioError('rename', from, 'ENOENT')
      const replaced = target.directory.live.get(target.name)
      if (replaced === node) return
      if (replaced !== undefined && (replaced.kind === 'directory' || node.kind === 'directory')) {
        throw ioError('rename', from, 'EISDIR')
      }
      this.#forgetContent(replaced)
      const put = this.#note(target.directory, target.name, node, undefined)
      this.#note(source.directory, source.name, undefined, { directory: target.directory, change: put })
    })
  }

  remove(path: string, done: Done): void {
    this.#change('remove', path, done, () => {
      const { directory, name } = parentAt(this.#root, 'remove', path, true)
      const node = directory?.live.get(name)
      if (directory === undefined || node === undefined) return
      if (node.kind === 'directory' && node.live.size > 0) throw ioError('remove', path, 'ENOTEMPTY')
      this.#forgetContent(node)
      this.#note(directory, name, undefined, undefined)
    })
  }

  syncDirectory(path: string, done: Done): void {
    const { fault, crashes } = this.#begin('syncDirectory', path)
    const upTo = this.#sequence
    let error: SunwiseError | undefined
    const effect = (share: number): void => {
      if (share < 1) return
      try {
        const directory = directoryAt(this.#root, 'sync directory', path)
        if (fault?.error === 'lie') return
        const covered = directory.pending.filter(({ sequence }) => sequence <= upTo)
        directory.pending = directory.pending.filter(({ sequence }) => sequence > upTo)
        if (fault !== undefined) directory.lost.push(...covered)
        else for (const change of covered) makeChangeDurable(directory, change)
      } catch (cause) {
        error = coded(cause)
      }
    }
    if (crashes) this.#dieAfter(() => {})
    this.#submit({}, effect, () => {
      if (fault !== undefined && fault.error !== 'lie') error ??= ioError('sync directory', path, 'EIO')
      done(error)
    })
  }

  readHandleNow(handle: number, buffer: Uint8Array, start: number, end: number, at: number): number {
    const file = this.#handles.get(handle)
    if (file === undefined) throw ioError('read', `handle ${handle}`, 'EBADF')
    return file.readNow(buffer, start, end, at)
  }

  readHandle(handle: number, buffer: Uint8Array, start: number, end: number, at: number, done: ReadDone): void {
    const file = this.#handles.get(handle)
    if (file !== undefined) return file.read(buffer, start, end, at, done)
    this.#submit(
      {},
      () => {},
      () => done(ioError('read', `handle ${handle}`, 'EBADF'), 0),
    )
  }

  removeNow(path: string): void {
    this.now((done) => this.remove(path, done))
  }

  syncDirectoryNow(path: string): void {
    this.now((done) => this.syncDirectory(path, done))
  }

  listNow(path: string): string[] {
    const { fault, crashes } = this.#begin('list', path)
    this.#finish('list', path, fault, crashes)
    const node = nodeAt(this.#root, 'list', path)
    if (node === undefined) return []
    if (node.kind === 'file') throw ioError('list', path, 'ENOTDIR')
    return [...node.live.keys()].sort()
  }

  spaceNow(): { readonly freeBytes: number; readonly totalBytes: number } {
    return { freeBytes: Math.max(0, this.capacityBytes - this.#usedBytes), totalBytes: this.capacityBytes }
  }

  makeDirectoryNow(path: string): void {
    const { fault, crashes } = this.#begin('makeDirectory', path)
    const names = namesOf(path)
    const wanted = fault === undefined && !crashes ? names.length : this.#random.below(names.length + 1)
    let directory = this.#root
    for (const name of names.slice(0, wanted)) {
      let next = directory.live.get(name)
      if (next?.kind === 'file') throw ioError('create directory', path, 'EEXIST')
      if (next === undefined) {
        next = new DirectoryNode()
        directory.live.set(name, next)
      }
      setDurable(directory, name, next, ++this.#sequence)
      directory = next
    }
    this.#finish('create directory', path, fault, crashes)
  }

  // Faults.

  /** Plans an error. If several are planned, a call takes the first one that is due. */
  fail(fault: DiskFault): void {
    assert.ok(fault.error !== 'lie' || fault.kind === 'sync' || fault.kind === 'syncDirectory', 'Only syncs can lie')
    this.#faults.push({ fault, skip: (fault.nth ?? 1) - 1, left: fault.times ?? 1 })
  }

  /** Removes all planned errors and crashes. */
  heal(): void {
    this.#faults = []
    this.#crash = undefined
  }

  /**
   * Plans a crash at the `nth` call from now (1: the next). That call is partly done and throws
   * SimCrash, and so does every later call until `crash` or `kill`.
   */
  crashAtCall(nth: number): void {
    assert.ok(nth >= 1)
    this.#crash = { callsLeft: nth, changesOnly: false }
  }

  /** Like `crashAtCall`, but counts only calls that change something. These are sufficient for tests. */
  crashAtChange(nth: number): void {
    assert.ok(nth >= 1)
    this.#crash = { callsLeft: nth, changesOnly: true }
  }

  /** Whether a planned crash has happened, and `crash` or `kill` was not yet called. */
  get hasCrashed(): boolean {
    return this.#hasCrashed
  }

  /** Number of calls so far. */
  get callsTotal(): number {
    return diskCallKinds.reduce((sum, kind) => sum + this.calls[kind], 0)
  }

  /** Number of calls so far that changed something. */
  get changesTotal(): number {
    return changingKinds.reduce((sum, kind) => sum + this.calls[kind], 0)
  }

  /**
   * Cuts the power. Open files stop working, pending callbacks are never called, and `random`
   * decides which unsynced data survives.
   */
  crash(random: SeededRandom): void {
    this.kill(random)
    settleTree(this.#root, random)
    this.#countUsed()
  }

  /** Kills the process. Written data stays. Pending operations may be done completely, partly or not. */
  kill(random: SeededRandom): void {
    const queue = random.shuffle(this.#queue)
    this.#queue = []
    this.#hasCrashed = false
    this.#crash = undefined
    for (const operation of queue) {
      const share = random.pick([0, random.fraction(), 1])
      if (share > 0) operation.effect(share)
    }
    this.#process++
  }

  /** Returns the size of a file. Does not count as a call. */
  sizeOf(path: string): number {
    return fileAt(this.#root, 'size', path).liveBytes
  }

  /** Flips one bit of a stored byte, like silent corruption. */
  flipBit(path: string, offset: number, bit: number): void {
    const node = fileAt(this.#root, 'flip', path)
    assert.ok(offset < node.liveBytes && bit >= 0 && bit < 8)
    const mask = 1 << bit
    node.live[offset]! ^= mask
    if (offset < node.durableBytes) node.durable[offset]! ^= mask
    const sector = Math.floor(offset / sectorBytes)
    for (const version of node.pending.get(sector) ?? []) version.bytes[offset % sectorBytes]! ^= mask
    const lost = node.lost.get(sector)
    if (lost !== undefined) lost[offset % sectorBytes]! ^= mask
  }

  /** Makes every read that includes the sector at `offset` fail with EIO, until the file is removed. */
  breakSector(path: string, offset: number): void {
    fileAt(this.#root, 'break', path).unreadable.push(offset - (offset % sectorBytes))
  }

  /** Truncates a file without a call. The remaining content becomes durable. */
  truncate(path: string, bytes: number): void {
    const node = fileAt(this.#root, 'truncate', path)
    assert.ok(bytes <= node.liveBytes)
    this.#usedBytes -= allocatedBytesOf(node.liveBytes) - allocatedBytesOf(bytes)
    node.live = withCapacity(node.live.slice(0, bytes), bytes)
    node.liveBytes = bytes
    node.durable = node.live.slice()
    node.durableBytes = bytes
    node.lostBytes = 0
    node.pendingSizes.length = 0
    node.pending.clear()
    node.lost.clear()
  }

  /** Drops clean pages from the page cache. Data of failed syncs is then gone for readers, too. */
  dropCaches(): void {
    eachFile(this.#root, dropLostPages)
  }

  /** Replaces the disk with an empty one. */
  wipe(): void {
    this.#root = new DirectoryNode()
    this.#restart()
  }

  /** Copies the whole state, including the page cache. No operation may be pending. */
  snapshot(): SimDiskImage {
    assert.equal(this.#queue.length, 0, 'Nothing is under way')
    return { root: cloneDirectory(this.#root, new Map()), sequence: this.#sequence }
  }

  /** Restores a state, for example to draw another outcome. Open files and callbacks are lost. */
  restore(image: SimDiskImage): void {
    this.#root = cloneDirectory(image.root as DirectoryNode, new Map())
    this.#sequence = image.sequence
    this.#restart()
  }

  // Completions.

  /** Changes how later operations complete. */
  set completions(completions: 'immediate' | 'queued') {
    this.#completions = completions
  }

  /** Finishes a random pending operation, in order for each file. Returns false if there is none. */
  step(random: SeededRandom): boolean {
    const streams = new Set<object>()
    const heads = this.#queue.filter(({ stream }) => {
      const isFirst = !streams.has(stream)
      streams.add(stream)
      return isFirst
    })
    if (heads.length === 0) return false
    const chosen = random.pick(heads)
    this.#queue.splice(this.#queue.indexOf(chosen), 1)
    chosen.effect(1)
    chosen.done()
    return true
  }

  /** Finishes all pending operations, including those that callbacks start. */
  drain(random: SeededRandom): void {
    while (this.step(random));
  }

  /** Number of pending operations. */
  get pendingOperations(): number {
    return this.#queue.length
  }

  // For checkers. These do not count as calls.

  /** Returns the content of a file as readers see it. */
  contentsOf(path: string): Uint8Array {
    const node = fileAt(this.#root, 'inspect', path)
    return node.live.slice(0, node.liveBytes)
  }

  /** Returns the durable content of an existing file, whether or not its entry is durable. */
  durableBytesOf(path: string): Uint8Array {
    const node = fileAt(this.#root, 'inspect', path)
    return node.durable.slice(0, node.durableBytes)
  }

  /** Whether the content of this file is certain to survive a power cut. */
  isSynced(path: string): boolean {
    const node = fileAt(this.#root, 'inspect', path)
    return node.pending.size === 0 && node.lost.size === 0 && node.durableBytes === node.liveBytes
  }

  /** Returns the paths of all files, sorted. */
  paths(): string[] {
    const found: string[] = []
    const walk = (directory: DirectoryNode, prefix: string): void => {
      for (const [name, node] of directory.live) {
        if (node.kind === 'file') found.push(prefix + name)
        else walk(node, `${prefix}${name}/`)
      }
    }
    walk(this.#root, '')
    return found.sort()
  }

  /** Space used by all files. */
  get usedBytes(): number {
    return this.#usedBytes
  }

  // Used by SimFile.

  /** Counts a call on a file that `process` opened. Returns what is planned for it. */
  begin(kind: DiskCallKind, path: string, process: number): Verdict {
    if (process !== this.#process) throw new SimCrash(`The process that opened "${path}" is dead`)
    return this.#begin(kind, path)
  }

  /** Throws the planned crash or error of a call. */
  finish(action: string, path: string, fault: DiskFault | undefined, crashes: boolean): void {
    this.#finish(action, path, fault, crashes)
  }

  /** Runs `effect`, and then crashes in the middle of the call. */
  dieAfter(effect: () => void): never {
    return this.#dieAfter(effect)
  }

  /** Runs an operation now, or queues it. */
  submit(stream: object, effect: (share: number) => void, done: () => void): void {
    this.#submit(stream, effect, done)
  }

  /** Runs one operation at once, ahead of the queue, and throws its error. */
  now(operation: (done: Done) => void): void {
    const before = this.#completions
    this.#completions = 'immediate'
    let failure: SunwiseError | undefined
    try {
      operation((error) => {
        failure = error
      })
    } finally {
      this.#completions = before
    }
    if (failure !== undefined) throw failure
  }

  /** Assigns the smallest free number to an open file, like kernels do. */
  takeHandle(file: SimFile): number {
    let handle = 3
    while (this.#handles.has(handle)) handle++
    this.#handles.set(handle, file)
    return handle
  }

  giveHandle(handle: number, file: SimFile): void {
    if (this.#handles.get(handle) === file) this.#handles.delete(handle)
  }

  /** Number of the last change. */
  get sequence(): number {
    return this.#sequence
  }

  /** Returns a random number for a choice that the interface leaves open. */
  drawBelow(bound: number): number {
    return this.#random.below(bound)
  }

  /** Writes as many bytes as fit. @throws DISK_FULL if some do not. */
  writeInto(node: FileNode, bytes: Uint8Array, at: number, path: string): void {
    const capacity = this.capacityBytes - this.#usedBytes + allocatedBytesOf(node.liveBytes)
    const end = Math.min(at + bytes.length, Math.max(node.liveBytes, capacity))
    if (end > at) {
      const sequence = ++this.#sequence
      this.#grow(node, end, sequence)
      node.live.set(bytes.subarray(0, end - at), at)
      for (let sector = Math.floor(at / sectorBytes); sector * sectorBytes < end; sector++) {
        const start = sector * sectorBytes
        const isLast = end <= start + sectorBytes
        addVersion(node, sector, {
          sequence,
          bytes: node.live.slice(start, start + sectorBytes),
          tornFrom: isLast ? Math.max(0, at - start) : 0,
          tornTo: isLast ? end - start : 0,
        })
      }
    }
    if (end < at + bytes.length) throw ioError('write', path, 'ENOSPC')
  }

  /** Makes all writes up to the change `upTo` durable. */
  makeDurable(node: FileNode, upTo: number): void {
    makeFileDurable(node, upTo)
  }

  // Internals.

  #begin(kind: DiskCallKind, path: string): Verdict {
    if (this.#hasCrashed) throw new SimCrash(`The disk has crashed; "${path}" cannot be used`)
    this.#onCall(kind, path)
    this.calls[kind]++
    if (this.#crash !== undefined && (!this.#crash.changesOnly || changingKinds.includes(kind))) {
      if (--this.#crash.callsLeft === 0) return { fault: undefined, crashes: true }
    }
    let due: PlannedFault | undefined
    for (const planned of this.#faults) {
      const { fault } = planned
      if (fault.kind !== kind) continue
      if (fault.path !== undefined && path !== fault.path && !path.startsWith(`${fault.path}/`)) continue
      if (planned.skip > 0) planned.skip--
      else due ??= planned
    }
    if (due === undefined) return { fault: undefined, crashes: false }
    if (--due.left === 0) this.#faults.splice(this.#faults.indexOf(due), 1)
    return { fault: due.fault, crashes: false }
  }

  #finish(action: string, path: string, fault: DiskFault | undefined, crashes: boolean): void {
    if (crashes) this.#dieAfter(() => {})
    if (fault !== undefined && fault.error !== 'lie') throw ioError(action, path, fault.error)
  }

  #dieAfter(effect: () => void): never {
    effect()
    this.#hasCrashed = true
    this.#crash = undefined
    throw new SimCrash('A planned crash of the simulated disk')
  }

  #submit(stream: object, effect: (share: number) => void, done: () => void): void {
    if (this.#completions === 'immediate') {
      effect(1)
      done()
      return
    }
    this.#queue.push({ stream, effect, done })
    this.#onQueued()
  }

  /** Changes a directory. After an error or crash, the change is done completely or not at all. */
  #change(kind: 'rename' | 'remove', path: string, done: Done, work: () => void): void {
    const { fault, crashes } = this.#begin(kind, path)
    let error: SunwiseError | undefined
    const effect = (share: number): void => {
      if ((fault !== undefined || crashes || share < 1) && this.#random.chance(1, 2)) return
      try {
        work()
      } catch (cause) {
        error = coded(cause)
      }
    }
    if (crashes) this.#dieAfter(() => effect(0))
    this.#submit({}, effect, () => {
      if (fault !== undefined) error = ioError(kind, path, fault.error)
      done(error)
    })
  }

  #makeFile(path: string): FileNode {
    const { directory, name } = parentAt(this.#root, 'create', path)
    const present = directory.live.get(name)
    if (present?.kind === 'directory') throw ioError('create', path, 'EISDIR')
    if (present !== undefined) return present
    const node = new FileNode()
    this.#note(directory, name, node, undefined)
    return node
  }

  #makeEntryDurable(path: string): void {
    const { directory, name } = parentAt(this.#root, 'create', path)
    const last = directory.pending.findLast((change) => change.name === name)
    const lost = directory.lost.findLast((change) => change.name === name)
    const change = last ?? lost
    if (change !== undefined) makeChangeDurable(directory, change)
    directory.pending = directory.pending.filter((other) => other.name !== name)
    directory.lost = directory.lost.filter((other) => other.name !== name)
  }

  #note(directory: DirectoryNode, name: string, node: Node | undefined, needs: Change['needs']): Change {
    const change = { sequence: ++this.#sequence, name, node, needs }
    directory.pending.push(change)
    if (node === undefined) directory.live.delete(name)
    else directory.live.set(name, node)
    return change
  }

  #extend(node: FileNode, bytes: number, path: string): void {
    if (bytes <= node.liveBytes) return
    // Allocate nothing if the file does not fit completely.
    if (allocatedBytesOf(bytes) - allocatedBytesOf(node.liveBytes) > this.capacityBytes - this.#usedBytes)
      throw ioError('create', path, 'ENOSPC')
    this.#grow(node, bytes, ++this.#sequence)
  }

  #grow(node: FileNode, bytes: number, sequence: number): void {
    if (bytes <= node.liveBytes) return
    this.#usedBytes += allocatedBytesOf(bytes) - allocatedBytesOf(node.liveBytes)
    node.live = withCapacity(node.live, bytes)
    node.liveBytes = bytes
    node.pendingSizes.push({ sequence, bytes })
  }

  #forgetContent(node: Node | undefined): void {
    if (node?.kind === 'file') this.#usedBytes -= allocatedBytesOf(node.liveBytes)
  }

  #countUsed(): void {
    this.#usedBytes = 0
    eachFile(this.#root, (node) => {
      this.#usedBytes += allocatedBytesOf(node.liveBytes)
    })
  }

  #restart(): void {
    this.#queue = []
    this.#hasCrashed = false
    this.#crash = undefined
    this.#process++
    this.#handles.clear()
    this.#countUsed()
  }
}
