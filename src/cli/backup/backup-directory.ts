/**
 * The backups of a store in a directory.
 *
 *   <directory>/
 *     backup-000001/
 *       manifest.json         two lines, below
 *       1-<bucket>.ndjson     one export per bucket (import-record.ts), in the manifest's order
 *     <16 hex digits>.part/   a backup that is being written or removed
 *
 *   line 1   JSON: `format`, and the fields of `manifestShape`
 *   line 2   SHA-256 of line 1 without its newline, in hex
 *
 * A backup gets its number by one rename, when all its files are on stable storage. It loses its
 * number by one rename before it is removed. So a backup with a number is complete, even if several
 * commands run at once or one is killed. No lock is needed, which network file systems may lack.
 */
import { createHash, hash, randomBytes } from 'node:crypto'
import { createReadStream, readdirSync, readFileSync, statSync } from 'node:fs'
import { mkdir, rename, rm } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import * as v from 'valibot'
import { otherFormat, SunwiseError } from '../../base/errors.ts'
import { flag, hex64, type Infer, oneOf, problemOf, textWhere, uint } from '../../base/shape.ts'
import { bucketNameRule, isBucketName, isUserName, roles, userNameRule } from '../../cluster/names.ts'
import { existsReadable } from '../../data-directory/directory-access.ts'
import { existingParent, makeDirectories, syncDirectory } from '../../os/make-directory.ts'
import { openFileSink } from '../data/exporter.ts'

const formatVersion = 5
const manifestName = 'manifest.json'
const backupPattern = /^backup-(\d{6,9})$/
const partPattern = /^[0-9a-f]{16}\.part$/
/** An unfinished backup that has not grown for this long was left by a process that was killed. */
const abandonedMs = 10 * 60_000
const directoryMode = 0o700

const level = v.union([v.string(), uint])

/** The levels at which a backup reads, the strictest first. */
export const readLevels = ['all', 'each', 'quorum'] as const
export type ReadLevel = (typeof readLevels)[number]

const bucketShape = v.object({
  /** As `GET /v1/buckets` shows them. The name is part of a path. */
  settings: v.object({
    name: textWhere(isBucketName, `use ${bucketNameRule}`),
    consistency: oneOf(['available', 'strong']),
    r: level,
    w: level,
    conflict: v.string(),
    durability: v.nullable(v.string()),
    ttl: v.nullable(v.string()),
    valueBytesMax: uint,
    nonAtomicMulti: flag,
  }),
  /** The lowest level at which keys were read. `quorum` counts one site. */
  read: oneOf(readLevels),
  /** Whether a strong bucket had no majority, so that its copy in one site was read. */
  isStale: flag,
  records: uint,
  largestValueBytes: uint,
  /** Length and checksum of the file. */
  bytes: uint,
  sha256: v.string(),
})

const manifestShape = v.object({
  /** When the backup began. */
  createdMs: uint,
  /** Id of the cluster, or of a node outside a cluster. */
  storeId: v.string(),
  replicationFactor: uint,
  buckets: v.array(bucketShape),
  /** As `GET /v1/backup/users` shows them. */
  users: v.array(
    v.object({
      name: textWhere(isUserName, `use ${userNameRule}`),
      role: oneOf(roles),
      buckets: v.nullable(v.array(v.string())),
      passwordHash: v.string(),
    }),
  ),
  tokens: v.array(
    v.object({ id: hex64, user: v.string(), description: v.nullable(v.string()), createdAtMs: uint, hash: v.string() }),
  ),
})

export type Manifest = Infer<typeof manifestShape>
export type BackedUpBucket = Infer<typeof bucketShape>
export type BucketSettings = BackedUpBucket['settings']

/** A complete backup. */
export type Backup = { readonly number: number; readonly path: string; readonly manifest: Manifest }

const pathOf = (directory: string, number: number): string =>
  join(directory, `backup-${String(number).padStart(6, '0')}`)
const newPartIn = (directory: string): string => join(directory, `${randomBytes(8).toString('hex')}.part`)

/**
 * Returns the name of a bucket's file. The number separates bucket names that differ only in case.
 */
export const bucketFileName = (index: number, bucket: string): string => `${index + 1}-${bucket}.ndjson`

export function totalsOf({ buckets }: Manifest): { readonly records: number; readonly bytes: number } {
  const sum = (name: 'records' | 'bytes'): number => buckets.reduce((total, bucket) => total + bucket[name], 0)
  return { records: sum('records'), bytes: sum('bytes') }
}

/** Returns the numbers of the backups in a directory, oldest first. */
export function backupNumbers(directory: string): number[] {
  const names = existsReadable(directory) ? readdirSync(directory) : []
  return names.flatMap((name) => Number(backupPattern.exec(name)?.[1]) || []).sort((a, b) => a - b)
}

export function encodeManifest(manifest: Manifest): string {
  const line = JSON.stringify({ format: formatVersion, ...manifest })
  return `${line}\n${hash('sha256', line)}\n`
}

/** @throws BACKUP_CORRUPT if the manifest is damaged, DIRECTORY_UNUSABLE if it is unreadable or has another format */
export function readBackup(directory: string, number: number): Backup {
  const path = pathOf(directory, number)
  const file = join(path, manifestName)
  if (!existsReadable(file)) throw damaged(file, 'it is missing')
  const [line = '', checksum] = readFileSync(file, 'utf8').split('\n')
  if (hash('sha256', line) !== checksum) throw damaged(file, 'its checksum does not match')
  const { format, ...manifest } = JSON.parse(line) as Manifest & { readonly format: number }
  if (format !== formatVersion) throw otherFormat(`the backup "${path}"`, format, formatVersion)
  const problem = problemOf(manifestShape, manifest)
  if (problem !== undefined) throw damaged(file, `it has an invalid field ${problem}`)
  return { number, path, manifest }
}

/** Returns each backup of a directory, oldest first, or the reason why its manifest is unusable. */
export function readBackups(directory: string): (Backup | { readonly number: number; readonly error: SunwiseError })[] {
  return backupNumbers(directory).map((number) => {
    try {
      return readBackup(directory, number)
    } catch (error) {
      if (error instanceof SunwiseError) return { number, error }
      throw error
    }
  })
}

/** Yields the file of a bucket. @throws BACKUP_CORRUPT, at the latest after the last chunk */
export async function* readBucketFile({ path, manifest }: Backup, index: number): AsyncGenerator<Buffer, void> {
  const { settings, bytes, sha256 } = manifest.buckets[index]!
  const file = join(path, bucketFileName(index, settings.name))
  const size = existsReadable(file) ? statSync(file).size : undefined
  if (size !== bytes) throw damaged(file, size === undefined ? 'it is missing' : `it has ${size} of ${bytes} bytes`)
  const checksum = createHash('sha256')
  for await (const chunk of createReadStream(file, { highWaterMark: 256 * 1024 }) as AsyncIterable<Buffer>) {
    checksum.update(chunk)
    yield chunk
  }
  if (checksum.digest('hex') !== sha256) throw damaged(file, 'its checksum does not match')
}

/** Returns the directory for the files of a new backup. Removes what killed processes have left. */
export async function beginBackup(directory: string): Promise<string> {
  const existing = existingParent(directory)
  makeDirectories(directory, directoryMode)
  for (let made = resolve(directory); made !== existing; made = dirname(made)) await syncDirectory(dirname(made))
  for (const name of readdirSync(directory)) {
    const path = join(directory, name)
    if (partPattern.test(name) && changedMs(path) < Date.now() - abandonedMs) await remove(path)
  }
  const part = newPartIn(directory)
  await mkdir(part, { mode: directoryMode })
  return part
}

/** Makes the files in `part` a backup, and returns its number. They must be on stable storage. */
export async function completeBackup(part: string, manifest: Manifest): Promise<number> {
  const sink = await openFileSink(join(part, manifestName))
  await sink.write(Buffer.from(encodeManifest(manifest)))
  await sink.complete()
  const directory = dirname(part)
  const number = (backupNumbers(directory).at(-1) ?? 0) + 1
  // Fails if another process has just taken the number, because its directory is not empty.
  await rename(part, pathOf(directory, number))
  await syncDirectory(directory)
  return number
}

/** Removes the oldest backups beyond `keep`. One with an unusable manifest stays, and does not count. */
export async function pruneBackups(directory: string, keep: number): Promise<void> {
  const usable = readBackups(directory).filter((backup) => 'manifest' in backup)
  for (const { path } of usable.slice(0, -keep)) await remove(path)
}

async function remove(path: string): Promise<void> {
  const part = newPartIn(dirname(path))
  await rename(path, part)
  await syncDirectory(dirname(path))
  await rm(part, { recursive: true })
}

/** Returns when a file in the directory last changed. Files vanish only while a process is at work. */
function changedMs(directory: string): number {
  const timeOf = (name: string): number =>
    statSync(join(directory, name), { throwIfNoEntry: false })?.mtimeMs ?? Date.now()
  return Math.max(...['.', ...readdirSync(directory)].map(timeOf))
}

export function damaged(file: string, why: string): SunwiseError {
  return new SunwiseError('BACKUP_CORRUPT', `The backup file "${file}" is damaged: ${why}. Use another backup`)
}
