/** Reads and prints the JSON documents of a server. */
import { SunwiseError } from '../base/errors.ts'
import type { HttpClient } from '../client/http-client.ts'
import type { ClusterJson, ReceivedDocuments } from '../cluster/documents.ts'
import { strongBucketName } from '../model/names.ts'
import type { CommandContext } from './command-context.ts'
import { formatDuration } from './quantity.ts'
import { note, print } from './terminal.ts'

export type ReceivedStatus = ReceivedDocuments['status']

/** Returns the list `name` of a document. @throws SunwiseError `INTERNAL` if the server has sent none */
export function rowsOf<Document, Name extends keyof Document>(
  document: Document,
  name: Name,
): NonNullable<Document[Name]> {
  const rows = document?.[name]
  if (!Array.isArray(rows)) throw new SunwiseError('INTERNAL', 'The server returned an unreadable document')
  return rows
}

/** Rejects with the server's error, or with `INTERNAL` if its document is not a status. */
export async function readStatus(client: HttpClient): Promise<ReceivedStatus> {
  const document = await client.cluster('status')
  rowsOf(document, 'nodes')
  return document
}

/** Returns a line about what blocks the cluster's changes, and one about its moves, if anything does. */
export function blockedText({ barred, blocked }: Pick<ClusterJson, 'barred' | 'blocked'>): string {
  return (barred ? `${barred.why}\n` : '') + (blocked ? `waiting: ${blocked.why}\n` : '')
}

/** Prints a document as JSON with `-o json`, else the result of `text`. */
export async function show(context: CommandContext, document: unknown, text: () => string): Promise<void> {
  await print(context.terminal.stdout, context.output === 'json' ? `${JSON.stringify(document)}\n` : text())
}

/** Prints the result of work that has run since `startedMs`: `fields` as JSON on `stream`, or `text` on stderr. */
export async function showDone(
  context: CommandContext,
  fields: object,
  text: string,
  startedMs: number,
  stream = context.terminal.stdout,
): Promise<void> {
  const elapsedMs = Math.round(performance.now() - startedMs)
  if (context.output === 'json') await print(stream, `${JSON.stringify({ ...fields, elapsedMs })}\n`)
  else note(context.terminal, `${text} in ${formatDuration(elapsedMs)}`)
}

/** Returns the bucket of Redis database 0, from a list of buckets or a backup. Those of release 0.1 name none. */
export const redisBucketIn = (document: { readonly redisBucket?: string | undefined }): string =>
  document.redisBucket ?? strongBucketName
