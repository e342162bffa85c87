/**
 * Restores a backup into a running store. All checks come before the first change. Then come the
 * buckets with their keys, and last the users, so that applications cannot log in too early. Every
 * step can be repeated.
 */

import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { type CommandContext, clientOf } from '../command-context.ts'
import { ImportReader } from '../data/import-reader.ts'
import { parseImportRecord } from '../data/import-record.ts'
import { Importer } from '../data/importer.ts'
import { type Row, rowsOf } from '../document.ts'
import { ProgressBar } from '../progress.ts'
import { formatBytes } from '../quantity.ts'
import { jsonText } from '../terminal.ts'
import {
  type BackedUpBucket,
  type Backup,
  type BucketSettings,
  damaged,
  type Manifest,
  readBucketFile,
  totalsOf,
} from './backup-directory.ts'
import { patienceMsOf, type StoreFacts, storeFactsOf } from './store-reader.ts'

const CONCURRENCY = 4
/** Number of refused keys that are named. Further ones are only counted. */
const FAILURES_SHOWN = 10

export type RestoreCounts = { stored: number; expired: number; failed: number; users: number; tokens: number }

/** Reads all files of a backup. Returns an error for each one that is damaged. */
export async function verifyBackup({ terminal }: CommandContext, backup: Backup): Promise<SunwiseError[]> {
  const state = { label: 'verify', count: 0, unit: 'files', bytes: 0, bytesTotal: totalsOf(backup.manifest).bytes }
  const errors: SunwiseError[] = []
  using _progress = new ProgressBar(terminal, () => ({ ...state, failures: errors.length }))
  for (; state.count < backup.manifest.buckets.length; state.count++) {
    try {
      for await (const chunk of readBucketFile(backup, state.count)) state.bytes += chunk.length
    } catch (error) {
      if (!(error instanceof SunwiseError) || error.code !== 'BACKUP_CORRUPT') throw error
      errors.push(error)
    }
  }
  return errors
}

export async function restoreBackup(context: CommandContext, backup: Backup): Promise<RestoreCounts> {
  const { terminal, options } = context
  const manifest = options['users'] === false ? { ...backup.manifest, users: [], tokens: [] } : backup.manifest
  const client = clientOf(context)
  const presentUsers = rowsOf((await client.admin('GET', 'users')).document, 'users')
  if (manifest.users.length > 0 && presentUsers.length === 0) {
    const advice = 'Add an admin with "sunwise user add" or --admin-file, or restore with --no-users'
    throw new SunwiseError('CONFLICT', `Cannot restore: the backup has users, but this store is open to all. ${advice}`)
  }
  const present = rowsOf(await client.buckets(), 'buckets') as readonly BucketSettings[]
  const serverMax = await client.valueBytesMax()
  checkBuckets(manifest, present, serverMax)
  if (options['overwrite'] !== true) await checkEmpty(client, present)
  const store = await storeFactsOf(client)
  const [damage] = await verifyBackup(context, backup)
  if (damage !== undefined) throw damage

  const restore = new Restore(context, client, backup)
  const release = terminal.onSignal(() => {
    restore.progress.note(incomplete)
    terminal.exit(1)
  })
  try {
    for (const index of manifest.buckets.keys()) await restore.restoreBucket(index, store, serverMax)
    for (const warning of replicaWarningsOf(manifest.replicationFactor, store))
      restore.progress.note(`warning: ${warning}`)
    await restore.restoreUsers(manifest, presentUsers)
    return restore.counts
  } catch (error) {
    restore.progress.note(incomplete)
    throw error
  } finally {
    release()
    restore.progress.stop()
  }
}

const loginsAreBack =
  'warning: the users and tokens above can log in now, even those that were removed after the backup. ' +
  'Remove any that you do not expect'
const incomplete = 'the restore is incomplete; run it again with --overwrite'

/** @throws CONFLICT, or VALUE_TOO_LARGE, if the store cannot take the backup */
function checkBuckets(manifest: Manifest, present: readonly BucketSettings[], serverMax: number): void {
  for (const { settings, largestValueBytes } of manifest.buckets) {
    const { name } = settings
    if (largestValueBytes > serverMax) {
      const what = `it has a value of ${formatBytes(largestValueBytes)}`
      const message = `Cannot restore bucket "${name}": ${what}. Raise --value-max on all nodes`
      throw new SunwiseError('VALUE_TOO_LARGE', message)
    }
    for (const property of ['consistency', 'conflict'] as const) {
      if (!present.some((bucket) => bucket.name === name && bucket[property] !== settings[property])) continue
      const what = `it exists, but not with --${property} ${settings[property]}`
      throw new SunwiseError('CONFLICT', `Cannot restore bucket "${name}": ${what}. Delete it first`)
    }
  }
}

async function checkEmpty(client: HttpClient, present: readonly BucketSettings[]): Promise<void> {
  for (const { name } of present) {
    if ((await client.bucket(name).list({ values: false, limit: 1, r: 'quorum' }).next()).done) continue
    const advice = 'To replace the keys that are in the backup, or to repeat a restore, add --overwrite'
    throw new SunwiseError('CONFLICT', `Cannot restore: bucket "${name}" of this store is not empty. ${advice}`)
  }
}

class Restore {
  readonly counts: RestoreCounts = { stored: 0, expired: 0, failed: 0, users: 0, tokens: 0 }
  readonly #context: CommandContext
  readonly #client: HttpClient
  readonly #backup: Backup
  readonly progress: ProgressBar
  #bytes = 0

  constructor(context: CommandContext, client: HttpClient, backup: Backup) {
    this.#context = context
    this.#client = client
    this.#backup = backup
    const bytesTotal = totalsOf(backup.manifest).bytes
    this.progress = new ProgressBar(context.terminal, () => ({
      label: 'restore',
      count: this.counts.stored,
      unit: 'keys',
      bytes: this.#bytes,
      bytesTotal,
      failures: this.counts.failed,
    }))
  }

  async restoreBucket(index: number, store: StoreFacts, serverMax: number): Promise<void> {
    const bucket = this.#backup.manifest.buckets[index]!
    const { name, valueBytesMax, ...settings } = bucket.settings
    const put = async (properties: Row) => (await this.#client.putBucket(name, properties)).bucket as BucketSettings
    const capped = (level: string | number) =>
      typeof level === 'number' ? Math.min(level, store.replicationFactor) : level
    let limit = (await put({ ...settings, r: capped(settings.r), w: capped(settings.w) })).valueBytesMax
    // Raise the size limit during the restore, because values may date from before it was lowered.
    // A bucket that uses the server's limit gets no limit of its own.
    if (limit < serverMax) limit = (await put({ valueBytesMax: serverMax })).valueBytesMax
    await this.#restoreKeys(index)
    if (limit !== Math.min(valueBytesMax, serverMax)) await put({ valueBytesMax: Math.min(valueBytesMax, serverMax) })
    for (const warning of warningsOf(bucket, store, serverMax)) this.progress.note(`warning: bucket ${name} ${warning}`)
  }

  async #restoreKeys(index: number): Promise<void> {
    const { counts } = this
    const { name } = this.#backup.manifest.buckets[index]!.settings
    const importer = new Importer(this.#client, {
      bucket: name,
      isRestore: true,
      concurrency: CONCURRENCY,
      retryMs: patienceMsOf(this.#context),
      onResult: (_, { key }, error) => {
        if (error === undefined) counts.stored++
        else if (++counts.failed <= FAILURES_SHOWN)
          this.progress.note(
            `bucket ${name}, key ${jsonText(Buffer.from(key).toString())}: ${error.message} (${error.code})`,
          )
      },
    })
    const reader = new ImportReader()
    try {
      // Every line ends with a newline, so the reader has nothing left at the end.
      for await (const chunk of readBucketFile(this.#backup, index)) {
        for (const { ordinal, location, bytes, problem } of reader.push(chunk)) {
          const parsed = bytes && parseImportRecord(bytes, Date.now())
          if (parsed?.kind === 'record') await importer.add(ordinal, parsed.record)
          else if (parsed?.kind === 'expired') counts.expired++
          else throw damaged(this.#backup.path, `${location} of bucket ${name}: ${parsed?.problem ?? problem}`)
        }
        this.#bytes += chunk.length
      }
    } finally {
      await importer.finish()
    }
  }

  /**
   * Restores users and tokens. An existing user stays unchanged, so the admin who restores cannot
   * be locked out. Prints each added user and token, because anybody who can write to a backup
   * could have put them there.
   */
  async restoreUsers({ users, tokens }: Manifest, present: readonly Row[]): Promise<void> {
    const presentTokens =
      tokens.length === 0 ? [] : rowsOf((await this.#client.admin('GET', 'tokens')).document, 'tokens')
    for (const { name, ...user } of users) {
      const existing = present.find((other) => other['name'] === name)
      if (existing === undefined) {
        await this.#client.admin('PUT', `backup/users/${name}`, user)
        this.counts.users++
        this.progress.note(
          `added user ${name}: role ${user.role}, ${user.buckets ? `buckets ${user.buckets}` : 'all buckets'}`,
        )
      } else if (existing['role'] === user.role && String(existing['buckets']) === String(user.buckets)) {
        this.progress.note(`user ${name} exists, and keeps its password`)
      } else {
        // The user's old tokens would get rights that they never had.
        this.progress.note(`warning: user ${name} exists with other rights and stays so; its tokens are not restored`)
        continue
      }
      for (const { id, ...token } of tokens.filter((token) => token.user === name)) {
        await this.#client.admin('PUT', `backup/tokens/${id}`, token)
        if (presentTokens.some((other) => other['id'] === id)) continue
        this.counts.tokens++
        this.progress.note(
          `added token ${id} of user ${name}${token.description ? `: ${jsonText(token.description)}` : ''}`,
        )
      }
    }
    if (this.counts.users + this.counts.tokens > 0) this.progress.note(loginsAreBack)
  }
}

/** Yields why restored keys have another number of replicas than `before`. A restore never sets it. */
function* replicaWarningsOf(before: number, { nodes, replicationFactor: factor }: StoreFacts): Generator<string> {
  if (nodes === 1) return
  if (factor !== before) yield `the number of replicas is ${factor}, and was ${before}; see "sunwise cluster replicas"`
  if (factor > nodes) yield `keys have only ${nodes} of ${factor} replicas until the cluster has ${factor} nodes`
}

/** Yields how a restored bucket differs from the old one, or cannot work as it did. */
function* warningsOf(
  { settings }: BackedUpBucket,
  { nodes, replicationFactor }: StoreFacts,
  serverMax: number,
): Generator<string> {
  for (const name of ['r', 'w'] as const) {
    const level = settings[name]
    if (typeof level !== 'number') continue
    const capped = Math.min(level, replicationFactor)
    if (capped < level) yield `gets ${name}=${capped}, the number of replicas; it had ${name}=${level}`
    if (capped <= nodes) continue
    const advice = `add nodes, or run "sunwise bucket create ${settings.name} --${name} quorum"`
    yield `needs ${name}=${capped} nodes, and the store has ${nodes}; ${advice}`
  }
  if (settings.valueBytesMax > serverMax) yield `takes values up to ${formatBytes(serverMax)} only; see --value-max`
}
