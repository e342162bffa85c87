/**
 * Plays many nights of one operator, and checks its rules after each `backup create`. The model
 * knows what the store held at each backup, and asks `backup restore` what a backup holds now.
 */
import assert from 'node:assert/strict'
import {
  constants,
  cpSync,
  existsSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
} from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { seeds } from '../../tier.ts'
import { sunwise } from '../run-command.ts'
import { flipBit, interceptCache, interceptWrites, raiseFormat, shiftableClock, throwFullDisk } from './backup-files.ts'
import { atEachPoint, interceptChanges } from './change-points.ts'
import { startMember } from './fake-member.ts'

const nights = 30

type Member = Awaited<ReturnType<typeof startMember>>
type Rule = 'restores' | 'survives' | 'stays' | 'chooses' | 'finishes'
type Findings = { readonly broken: Record<Rule, string[]>; readonly counts: Record<string, number> }
/** `isProtected` says that the backup has a later format. `sequence` is its true place in time. */
type ModelBackup = {
  readonly storeId: string
  readonly content: object
  readonly sequence: number
  isProtected?: boolean
}
type Fault = 'kill' | 'full disk' | 'small disk' | 'lying disk' | 'none'

const contentOf = ({ values }: Member): object =>
  Object.fromEntries(Array.from(values, ([key, [first]]) => [key, first!.value.toString('hex')]))

class Operator {
  /** The fault of the running command, and how many more writes or changes precede it. */
  fault: { readonly kind: Fault; after: number } = { kind: 'none', after: 0 }
  /** The intact copy in the page cache of each file whose device has lost a bit. */
  cache = new Map<string, string>()
  readonly #random: SeededRandom
  readonly #root: string
  readonly #source: Member
  readonly #target: Member
  readonly #findings: Findings
  readonly #history: string[]
  readonly #keys: number
  #directory: string
  #backups = new Map<number, ModelBackup>()
  /** The second site's copy of the disk that was replaced. */
  #oldCopy: { readonly directory: string; readonly backups: Map<number, ModelBackup> } | undefined
  #sequence = 0
  #storeId = 'c1'
  #keep: number | undefined

  constructor(seed: number, root: string, source: Member, target: Member, findings: Findings) {
    this.#random = new SeededRandom(`nights ${seed}`)
    this.#root = root
    this.#source = source
    this.#target = target
    this.#findings = findings
    this.#history = [`seed ${seed}`]
    this.#directory = join(root, 'backups')
    // The backup of a tiny store is hardly larger than an empty increment.
    this.#keys = [40, 2, 15][seed % 3]!
    this.#keep = this.#pick([1, 2, 3])
    this.#write(this.#keys)
  }

  async playNight(): Promise<void> {
    const random = this.#random
    this.#write(random.below(3))
    if (random.chance(1, 5)) this.#keep = this.#pick([undefined, 1, 1, 2, 3, 7])
    if (random.chance(1, 3)) this.#damage()
    if (random.chance(1, 20)) this.#replaceStore()
    if (random.chance(1, this.#oldCopy === undefined ? 10 : 3)) this.#replaceDisk()
    if (random.chance(1, 10)) await this.#interruptRestore()
    if (random.chance(1, 4)) await this.#create(this.#pick([[], [], ['--incremental'], ['--full']]), undefined)
    await this.#create(random.chance(7, 8) ? ['--incremental'] : [], this.#keep)
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[this.#random.below(items.length)]!
  }

  #count(name: string): void {
    this.#findings.counts[name] = (this.#findings.counts[name] ?? 0) + 1
    this.#history.push(name)
  }

  #pathOf(number: number, name = ''): string {
    return join(this.#directory, `backup-${String(number).padStart(6, '0')}`, name)
  }

  #numbers(): number[] {
    const names = existsSync(this.#directory) ? readdirSync(this.#directory) : []
    return names.flatMap((name) => (name.startsWith('backup-') ? Number(name.slice(7)) : [])).sort((a, b) => a - b)
  }

  #write(count: number): void {
    for (let index = 0; index < count; index++) {
      const [key, value] = [`k${this.#random.below(this.#keys)}`, Buffer.alloc(400)]
      this.#random.fill(value)
      if (this.#random.chance(1, 5)) this.#source.values.delete(key)
      else this.#source.values.set(key, [{ value, contentType: 'a/b', etag: '1' }])
    }
  }

  #replaceStore(): void {
    this.#count('replaced store')
    this.#storeId += '+'
    this.#source.values.clear()
    this.#source.clusterDocument = { ...this.#source.clusterDocument, clusterId: this.#storeId }
  }

  /** Starts on an empty disk. Or copies that over the old backups without deleting, and goes on with the result. */
  #replaceDisk(): void {
    if (this.#numbers().length === 0) return
    const old = this.#oldCopy
    this.cache.clear()
    this.#count(old === undefined ? 'replaced disk' : 'mixed disks')
    if (old === undefined) {
      this.#oldCopy = { directory: this.#directory, backups: this.#backups }
      this.#directory = join(this.#root, `disk-${this.#history.length}`)
      this.#backups = new Map()
      return
    }
    for (const number of this.#numbers())
      if (existsSync(this.#pathOf(number, 'backup.sunwise')) || !old.backups.has(number))
        old.backups.set(number, this.#backups.get(number)!)
    cpSync(this.#directory, old.directory, { recursive: true })
    this.#directory = old.directory
    this.#backups = old.backups
    this.#oldCopy = undefined
  }

  /** The store loses its keys. The timer fires between an interrupted restore and the repeat that its message advises. */
  async #interruptRestore(): Promise<void> {
    const good = await this.#latestGood()
    if (good === undefined || Object.keys(good.content).length === 0) return
    this.#count('interrupted restore')
    const source = this.#source
    const restore = (flags: string) => sunwise(`backup restore ${this.#directory} ${flags}`, '', source.env)
    source.values.clear()
    source.onData = ({ method }, response) => method === 'POST' && Boolean(FakeServer.problem(response, 'STORE_FULL'))
    const { errors } = await restore(`--number ${good.number}`)
    source.onData = undefined
    assert.match(errors, /the restore is incomplete/)
    const timer = await sunwise(`backup create ${this.#directory} --incremental --keep 1`, '', source.env)
    this.#check('finishes', /restore is running or was interrupted/.test(timer.errors), 'The timer was not refused')
    const { code } = await restore(/run it again with (.*)/.exec(errors)![1]!)
    const isWhole = code === 0 && isDeepStrictEqual(contentOf(source), good.content)
    this.#check('finishes', isWhole, `The repeat did not restore backup ${good.number}`)
  }

  #check(rule: Rule, holds: boolean, what: string): void {
    if (!holds) this.#findings.broken[rule].push([what, this.#history[0], ...this.#history.slice(-8)].join('\n'))
  }

  #damage(): void {
    const numbers = this.#numbers()
    const withInventory = numbers.findLast((number) => existsSync(this.#pathOf(number, 'inventory')))
    const number = this.#pick([withInventory, numbers.length === 0 ? undefined : this.#pick(numbers)])
    if (number === undefined || this.#backups.get(number)!.isProtected) return
    const kind = this.#pick([
      'flip',
      'flip',
      'flip',
      ...(constants.O_DIRECT === undefined ? [] : ['flip below the cache', 'flip below the cache']),
      'flip inventory',
      'cut',
      'delete file',
      'delete all',
      'later format',
    ])
    const file = this.#pathOf(number, kind === 'flip inventory' ? 'inventory' : 'backup.sunwise')
    const bytes = statSync(file, { throwIfNoEntry: false })?.size ?? 0
    if (bytes === 0) return
    this.#count(kind)
    this.#history.push(`of backup ${number}`)
    this.cache.delete(file)
    if (kind === 'flip below the cache') {
      this.cache.set(file, join(this.#root, `cached-${this.#history.length}`))
      cpSync(file, this.cache.get(file)!)
    }
    if (kind.startsWith('flip')) flipBit(file, this.#random.below(bytes))
    else if (kind === 'cut') truncateSync(file, this.#random.below(bytes))
    else if (kind === 'later format') raiseFormat(file)
    else rmSync(kind === 'delete all' ? this.#pathOf(number) : file, { recursive: true })
    this.#backups.get(number)!.isProtected = kind === 'later format'
  }

  /** Returns what a restore gives after a new mount, or undefined if it fails. */
  async #restored(flags: string): Promise<object | undefined> {
    const { cache } = this
    this.cache = new Map()
    this.#target.values.clear()
    const { code, errors } = await sunwise(`backup restore ${this.#directory}${flags}`, '', this.#target.env)
    this.cache = cache
    if (/Cannot choose a backup/.test(errors)) this.#count('choice')
    return code === 0 ? contentOf(this.#target) : undefined
  }

  /** Returns the latest backup that can be restored. */
  async #latestGood(): Promise<(ModelBackup & { readonly number: number }) | undefined> {
    const backups = this.#numbers().map((number) => ({ ...this.#backups.get(number)!, number }))
    for (const backup of backups.sort((a, b) => b.sequence - a.sequence))
      if (isDeepStrictEqual(await this.#restored(` --number ${backup.number}`), backup.content)) return backup
    return undefined
  }

  /** Runs a command with a random fault. A kill leaves the directory as it was at one point, and has no exit code. */
  async #run(line: string): Promise<{ readonly code?: number; readonly errors: string }> {
    const kind = this.#pick<Fault>([
      'none',
      'none',
      'none',
      'none',
      'none',
      'kill',
      'full disk',
      'small disk',
      'lying disk',
    ])
    const fault = { kind, after: this.#random.below(kind === 'kill' ? 16 : 12) }
    const left = join(this.#root, 'left')
    const copyOnce = async (): Promise<void> => {
      if (kind === 'kill' && fault.after-- === 0) cpSync(this.#directory, left, { recursive: true })
    }
    this.fault = fault
    const outcome = await atEachPoint.run(copyOnce, () => sunwise(line, '', this.#source.env))
    this.fault = { kind: 'none', after: 0 }
    if (fault.after < 0) this.#count(kind)
    if (!existsSync(left)) return outcome
    rmSync(this.#directory, { recursive: true })
    renameSync(left, this.#directory)
    return { errors: outcome.errors }
  }

  async #create(flags: readonly string[], keep: number | undefined): Promise<void> {
    const options = [...flags, ...(keep === undefined ? [] : [`--keep ${keep}`])]
    const [before, goodBefore] = [this.#numbers(), await this.#latestGood()]
    const fileOf = (number: number): string => this.#pathOf(number, 'backup.sunwise')
    const withBytes = before.filter((number) => existsSync(fileOf(number)) && readFileSync(fileOf(number)).length > 0)
    const { code, errors } = await this.#run(['backup create', this.#directory, ...options].join(' '))
    this.#history.push(`create ${options.join(' ')} ends with ${code}: ${errors.trim()}`)
    const after = this.#numbers()
    const added = after.find((number) => !before.includes(number))
    const backup = { storeId: this.#storeId, content: contentOf(this.#source), sequence: ++this.#sequence }
    if (added !== undefined) this.#backups.set(added, backup)
    const check = this.#check.bind(this)

    const goodAfter = await this.#latestGood()
    check('restores', code !== 0 || goodAfter?.number === added, `Backup ${added} does not restore what the store held`)
    const survives = (goodAfter?.sequence ?? 0) >= (goodBefore?.sequence ?? 0)
    check('survives', survives, `Backup ${goodBefore?.number} is lost, and the latest good one is ${goodAfter?.number}`)
    const chosen = await this.#restored('')
    const isLatest = chosen === undefined || isDeepStrictEqual(chosen, goodAfter?.content)
    check('chooses', isLatest, `A restore has chosen another backup than ${goodAfter?.number}`)
    for (const number of before.filter((number) => !after.includes(number))) {
      const { storeId, isProtected, sequence } = this.#backups.get(number)!
      // A directory without its file belongs to no store.
      const isOfStore = (other: number) => !withBytes.includes(number) || this.#backups.get(other)!.storeId === storeId
      // Only its number dates a backup without bytes.
      const isNewer = (other: number) =>
        withBytes.includes(number) ? this.#backups.get(other)!.sequence > sequence : other > number
      const newer = after.filter((other) => isNewer(other) && isOfStore(other))
      check('stays', keep !== undefined && newer.length >= keep && !isProtected, `Backup ${number} has disappeared`)
      check('stays', errors.includes(`removed backup ${number}`), `Backup ${number} was removed without a word`)
      this.#count('removal')
    }
    if (/increment of/.test(errors)) this.#count('increment')
    if (/because backup \d+ is damaged/.test(errors)) this.#count('damaged base')
    if (/is a week old/.test(errors)) this.#count('weekly full backup')
    // The job must not protect its backups by failing for ever.
    if (code) assert.match(errors, /another cluster|disk is full|could not be read back/, this.#history.join('\n'))
    if (/another cluster/.test(errors) && this.#random.chance(1, 2)) {
      this.#directory += '+'
      this.#backups = new Map()
    }
  }
}

async function play(t: TestContext): Promise<Findings> {
  const findings: Findings = {
    broken: { restores: [], survives: [], stays: [], chooses: [], finishes: [] },
    counts: {},
  }
  let operator: Operator | undefined
  const shiftDays = shiftableClock(t)
  interceptChanges(t)
  interceptCache(t, (file) => (existsSync(file) ? operator?.cache.get(file) : undefined))
  await interceptWrites(t, (bytes) => {
    const { fault } = operator!
    if (fault.kind === 'full disk' && fault.after-- <= 0) throwFullDisk()
    if (fault.kind === 'small disk' && fault.after-- === 0) throwFullDisk()
    return fault.kind === 'lying disk' && fault.after-- === 0 ? Buffer.from(bytes).with(0, bytes[0]! ^ 1) : bytes
  })
  for (const seed of seeds(30)) {
    await using source = await startMember(0)
    await using target = await startMember(0)
    operator = new Operator(seed, temporaryDirectory(t), source, target, findings)
    for (let night = 0; night < nights; night++) {
      // Now and then the host is off for a week.
      shiftDays(night % 6 === 5 ? 7 : 1)
      await operator.playNight()
    }
  }
  const faults = ['kill', 'full disk', 'lying disk', 'replaced store', 'flip', 'delete file', 'later format']
  const accidents = ['mixed disks', 'choice', 'interrupted restore']
  if (constants.O_DIRECT !== undefined) accidents.push('flip below the cache')
  expectCoverage(t, findings.counts, [
    ...faults,
    ...accidents,
    'increment',
    'removal',
    'damaged base',
    'weekly full backup',
  ])
  return findings
}

/** Each rule has a test of its own, so that a deliberate bug can name it. The first one plays the nights. */
let played: Promise<Findings> | undefined
async function checkRule(t: TestContext, rule: Rule): Promise<void> {
  played ??= play(t)
  const [first] = (await played).broken[rule]
  assert.equal(first, undefined, first)
}

test('Many nights: a backup that has succeeded restores what the store held (slow)', (t) => checkRule(t, 'restores'))

test('Many nights: a backup that could be restored still can, or a newer one (slow)', (t) => checkRule(t, 'survives'))

test('Many nights: a backup disappears only under --keep, behind enough newer ones of its store (slow)', (t) =>
  checkRule(t, 'stays'))

test('Many nights: a restore without --number takes the latest good backup, or fails (slow)', (t) =>
  checkRule(t, 'chooses'))

test('Many nights: an interrupted restore is not backed up, and its advice completes it (slow)', (t) =>
  checkRule(t, 'finishes'))
