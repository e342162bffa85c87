/**
 * Disks with the kernel's own file systems, which lose power together.
 *
 *   outer.img      a loop device with XFS
 *     NAME.img     a loop device with ext4 or XFS, for each disk
 *
 * The page cache of the outer XFS acts as the volatile cache of each disk, because a loop device
 * syncs its image only when its file system asks for a flush. Shutting the outer XFS down fails all
 * further I/O and drops that cache. So a disk loses what a program did not sync, and also what its
 * file system did not flush. A loop device tears no sector, so only the simulated disk tests that.
 *
 * All mounts are in a private mount namespace, and all its processes are killed when this process
 * ends. The outer image is deleted at once, and one of them holds it open. So the kernel releases
 * the mounts, the loop devices and the image's space, even after a SIGKILL.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { closeSync, openSync, readdirSync, readFileSync, readSync, rmSync, writeSync } from 'node:fs'
import { basename, join } from 'node:path'
import { lacksProgram, lacksWrapper, type SkipReason } from './facilities.ts'
import { temporaryDirectory } from './temporary-directory.ts'
import { TestProcess } from './test-process.ts'
import { until } from './wait.ts'

export const fileSystems = ['ext4', 'xfs'] as const
export type FileSystem = (typeof fileSystems)[number]

const endsWithParent = ['setpriv', '--pdeathsig', 'KILL']
const holdsImage = 'cd "$0"; exec 3>outer.img; rm outer.img; echo; exec sleep infinity'
const env = { ...process.env, PATH: `${process.env['PATH']}:/usr/sbin:/sbin` }
const fails = (script: string): boolean => spawnSync('sh', ['-c', script], { env }).status !== 0

export function lacksLoopDisks(): SkipReason {
  return (
    (process.getuid?.() !== 0 && 'power cuts need root') ||
    lacksProgram('mkfs.xfs', 'xfs_io', 'mkfs.ext4', 'fsfreeze', 'losetup', 'nsenter', 'setpriv') ||
    lacksWrapper(['unshare', '-m']) ||
    (fails('test -b "$(losetup --find)"') && 'power cuts need loop devices') ||
    (fails('grep -qw xfs /proc/filesystems || modprobe -n xfs') && 'power cuts need a kernel with XFS')
  )
}

/** Whether the outer image in `directory` has a loop device. The disks' own devices keep it attached. */
export function isAttached(directory: string): boolean {
  return readdirSync('/sys/block').some((device) => {
    try {
      return readFileSync(`/sys/block/${device}/loop/backing_file`, 'utf8').includes(`${basename(directory)}/outer.img`)
    } catch {
      // This is no loop device, or a free one.
      return false
    }
  })
}

export class LoopDisks implements AsyncDisposable {
  readonly directory = temporaryDirectory()
  readonly #holder = new TestProcess([...endsWithParent, 'unshare', '-m', 'sh', '-ec', holdsImage, this.directory])
  readonly #image = `/proc/${this.#holder.pid}/fd/3`
  /** Runs the words after it in the namespace, where the disks are at `pathOf`. */
  readonly wrapper = [...endsWithParent, 'nsenter', `--mount=/proc/${this.#holder.pid}/ns/mnt`]
  readonly #names: readonly string[]

  private constructor(names: readonly string[]) {
    this.#names = names
  }

  /** Returns an empty disk for each name. The images are sparse. */
  static async create(fileSystem: FileSystem, names: readonly string[]): Promise<LoopDisks> {
    await using held = new AsyncDisposableStack()
    const disks = held.use(new LoopDisks(names))
    if ((await disks.#holder.nextLine()) === undefined) throw new Error(`unshare failed: ${disks.#holder.stderr}`)
    disks.#run(`
      mkdir outer ${names.join(' ')}
      truncate -s ${2 * names.length + 1}G ${disks.#image}
      mkfs.xfs -q -l size=64m ${disks.#image}`)
    disks.#mountOuter()
    disks.#forEachDisk(`truncate -s 2G outer/$name.img; mkfs.${fileSystem} -q outer/$name.img; sync outer/$name.img`)
    disks.#mountDisks()
    held.move()
    return disks
  }

  /** Returns the path of a disk for commands that run under `wrapper`. */
  pathOf(name: string): string {
    return join(this.directory, name)
  }

  /** Returns the path of a disk for this process. It does not work once its links are resolved. */
  outsidePathOf(name: string): string {
    return `/proc/${this.#holder.pid}/root${this.pathOf(name)}`
  }

  /** Flips a bit of a file on the device, but not in the page cache. `file` is below `outsidePathOf(name)`. */
  flipOnDevice(name: string, file: string, at: number): void {
    const extents = execFileSync('xfs_io', ['-r', '-c', 'fsync', '-c', 'fiemap', file], { env, encoding: 'utf8' })
    const sectors = [...extents.matchAll(/\[(\d+)\.\.(\d+)\]: (\d+)/g)].map((match) => match.slice(1).map(Number))
    const [first, , onDevice] = sectors.find(([, last]) => at < 512 * (last! + 1))!
    const position = 512 * (onDevice! - first!) + at
    const image = openSync(join(this.outsidePathOf('outer'), `${name}.img`), 'r+')
    const byte = new Uint8Array(1)
    readSync(image, byte, 0, 1, position)
    writeSync(image, Uint8Array.of(byte[0]! ^ 1), 0, 1, position)
    closeSync(image)
  }

  /** Cuts the power of all disks at the same moment. */
  cutPower(): void {
    // Without the mount, this would shut down the file system of the host.
    this.#run('mountpoint -q outer; xfs_io -x -c shutdown outer')
  }

  /** Freezes a disk's file system, as for a snapshot. Dispose of the result before ending a process that uses it. */
  freeze(name: string): Disposable {
    // Without the mount, this would freeze the file system of the host.
    this.#run(`mountpoint -q ${name}; fsfreeze --freeze ${name}`)
    return { [Symbol.dispose]: () => this.#run(`fsfreeze --unfreeze ${name}`) }
  }

  /** Mounts the disks again, which replays their journals. No file on them may be open. */
  async restorePower(): Promise<void> {
    this.#forEachDisk('umount $name')
    // The kernel releases a loop device some time after its last use.
    const unmount = [...this.wrapper.slice(1), 'umount', this.pathOf('outer')]
    await until('the outer file system is unmounted', () => spawnSync(this.wrapper[0]!, unmount).status === 0)
    await this.#untilDetached()
    this.#mountOuter()
    this.#mountDisks()
  }

  /** End the processes that run under `wrapper` first. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#holder.kill()
    await this.#untilDetached()
    rmSync(this.directory, { recursive: true })
  }

  #mountOuter(): void {
    this.#run(`mount --no-canonicalize -o loop ${this.#image} "$0/outer"`)
  }

  #mountDisks(): void {
    this.#forEachDisk('mount -o loop outer/$name.img $name')
  }

  #untilDetached(): Promise<void> {
    return until('the loop devices are released', () => !isAttached(this.directory))
  }

  #forEachDisk(script: string): void {
    this.#run(`for name in ${this.#names.join(' ')}; do ${script}; done`)
  }

  #run(script: string): void {
    const [command, ...words] = [...this.wrapper, 'sh', '-ec', `cd "$0"; ${script}`, this.directory]
    execFileSync(command!, words, { env, stdio: 'pipe' })
  }
}
