/** Keeps an export from succeeding with the wrong bucket, and from replacing a good file with nothing. */
import { createReadStream, statSync } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'
import { quote } from '../../base/suggestion.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { rowsOf } from '../document.ts'
import { bucketWithKeys } from './bucket-with-keys.ts'

export type Survey = { readonly withKeys: readonly string[]; readonly unread: readonly string[] }

type Scope = { readonly bucket: string; readonly prefix: string | undefined }

/** Looks for keys in the buckets that the user may see, except in `skipped`. */
export async function surveyBuckets(client: HttpClient, skipped?: string, prefix?: string): Promise<Survey> {
  const names = rowsOf(await client.buckets(), 'buckets')
    .map(({ name }) => name)
    .filter((name) => name !== skipped)
  const found = await Promise.allSettled(names.map((name) => bucketWithKeys(client, [{ name }], prefix)))
  return {
    withKeys: found.flatMap((result) => (result.status === 'fulfilled' ? (result.value ?? []) : [])),
    unread: names.filter((_, at) => found[at]!.status === 'rejected'),
  }
}

export function describeSurvey(survey: Survey | undefined): string {
  if (survey === undefined) return 'The other buckets could not be listed'
  const { withKeys, unread } = survey
  const sentences = [
    ...(withKeys.length > 0 ? [`These buckets have keys: ${withKeys.join(', ')}. Choose one with --bucket`] : []),
    ...(unread.length > 0 ? [`These buckets could not be read: ${unread.join(', ')}`] : []),
  ]
  return sentences.join('. ') || 'No other bucket that you may read has keys'
}

export const describeEmpty = ({ bucket, prefix }: Scope): string =>
  `bucket "${bucket}" has no keys${prefix === undefined ? '' : ` with the prefix ${quote(prefix)}`}`

const isBlank = ({ withKeys, unread }: Survey): boolean => withKeys.length + unread.length === 0

/**
 * Checks an export for which the user has chosen no bucket. Its user may expect all keys of the store,
 * so the other buckets must be known to be empty.
 *
 * @throws BAD_CONFIG, or why the default bucket cannot be read
 */
export async function checkIsOnlyBucket(client: HttpClient, { bucket, prefix }: Scope): Promise<void> {
  let survey = await surveyBuckets(client, bucket)
  if (isBlank(survey)) return
  // If the bucket is in use, only keys with the prefix show that another one was meant.
  const isInUse = (await bucketWithKeys(client, [{ name: bucket }])) !== undefined
  if (isInUse && prefix !== undefined) survey = await surveyBuckets(client, bucket, prefix)
  if (isBlank(survey)) return
  const what = 'an export has one bucket, and none was chosen'
  const advice = `To export only "${bucket}", give --bucket ${bucket}`
  throw new SunwiseError('BAD_CONFIG', `Cannot export: ${what}. ${describeSurvey(survey)}. ${advice}`)
}

const deletionEnd = ',"deleted":true}\n'

/** Returns whether a file may be a full export with values. A deletion shows that it has only changes. */
async function mayBeFullExport(file: string): Promise<boolean> {
  if (!statSync(file, { throwIfNoEntry: false })?.isFile()) return false
  let hasContent = false
  let text = ''
  for await (const chunk of createReadStream(file, 'latin1')) {
    text = text.slice(-deletionEnd.length) + chunk
    if (text.includes(deletionEnd)) return false
    hasContent ||= /\S/.test(text)
  }
  return hasContent
}

/**
 * Checks the file that an empty full export would replace. Suppose that a server has lost its volume,
 * and starts empty. The file of the last night may then be the only copy.
 *
 * @throws CONFLICT
 */
export async function checkMayEmpty(file: string, scope: Scope): Promise<void> {
  if (!(await mayBeFullExport(file))) return
  const advice = 'Check the endpoint and the bucket. To replace the file with an empty one, add --allow-empty'
  throw new SunwiseError('CONFLICT', `Cannot replace "${file}": it has values, but ${describeEmpty(scope)}. ${advice}`)
}
