/**
 * The commands for keys. Each sends one request, and `list` and `count` send one per page. `get`
 * writes exactly the bytes of the value. It adds a newline only on a terminal. `-o json` prints
 * `value` for text, and `value64` for other bytes.
 */

import { open } from 'node:fs/promises'
import type { Readable } from 'node:stream'
import { SunwiseError } from '../../base/errors.ts'
import { keyMember, textOfBytes, valueMember } from '../../client/api/key-bytes.ts'
import type { PlainValue, TransportWriteResponse } from '../../client/api/results.ts'
import type { Changes, Key, KeyRange, ListedEntry, ListedKey, WatchEvent } from '../../client/api/store.ts'
import { unchanged, type WriteKind, type WriteRequest } from '../../client/api/transport.ts'
import { Limits } from '../../config.ts'
import { checkIdempotencyKey } from '../../model/idempotency-key.ts'
import { DefaultType } from '../../model/versions/content-types.ts'
import { editParts, incrementOperand } from '../../model/write-kinds.ts'
import type { CommandContext } from '../command-context.ts'
import { clientOf, durabilityOption, levelOption, parsedOption, ttlOption } from '../command-context.ts'
import { LinePrinter } from '../line-printer.ts'
import { parseTimeMs } from '../quantity.ts'
import { integerFrom } from '../settings.ts'
import { jsonText, lineText, note, print } from '../terminal.ts'
import { degradedWarner } from './degraded-warning.ts'
import { printFailureLine } from './failure-line.ts'
import { decodeBase64 } from './import-record.ts'

/** Node puts U+FFFD in arguments for bytes that are not UTF-8. The original bytes are then unknown. */
const replacement = '\ufffd'

/** Returns the key in an argument: its UTF-8 bytes, or with `--key64` the decoded bytes. */
function keyOf(context: { options: { key64: boolean | undefined } }, argument: string): string | Uint8Array {
  if (context.options.key64 !== true) {
    if (!argument.includes(replacement)) return argument
    throw new SunwiseError('BAD_KEY', 'The key is not UTF-8 or has U+FFFD; give it in base64url with --key64')
  }
  const key = decodeBase64(argument)
  if (key === undefined) throw new SunwiseError('BAD_KEY', `${jsonText(argument)} is not base64url`)
  return key
}

const valueMembers = (stored: PlainValue): Record<string, unknown> => ({
  ...valueMember(stored.value),
  contentType: stored.contentType,
  expiresAtMs: stored.expiresAtMs,
  modifiedAtMs: stored.modifiedAtMs,
})

/** Returns a key and all its values as text, separated by tabs. */
function columnsOf(key: Uint8Array, values: readonly PlainValue[] = []): string {
  let line = lineText(key)
  for (const { value } of values) line += `\t${lineText(value)}`
  return line
}

/** Prints the value of a key. @throws SunwiseError `NOT_FOUND`, `HAS_SIBLINGS` */
export async function getCommand(context: CommandContext<'get'>, argument: string): Promise<void> {
  const key = keyOf(context, argument)
  const { terminal, options } = context
  const r = levelOption(context, 'r')
  const client = clientOf(context)
  const entry = await client.transport().get(key, { r, siblings: options.all ? undefined : 'winner' }, unchanged)
  if (entry.receipt.degraded) degradedWarner(context, 'read')()
  const [winner] = entry.values
  if (winner === undefined) {
    const extra = entry.context === undefined ? {} : { context: entry.context }
    throw new SunwiseError('NOT_FOUND', `There is no key ${jsonText(argument)}`, { extra })
  }
  const { etag, context: causal, siblings, receipt } = entry
  if (options.all) {
    const all = { ...keyMember(key), etag, context: causal, siblings, receipt, values: entry.values.map(valueMembers) }
    await print(terminal.stdout, `${jsonText(all, context.output === 'json' ? 0 : 2)}\n`)
    return
  }
  if (siblings > 1) {
    const problem = `The key ${jsonText(argument)} has ${siblings} values (siblings), because it was written concurrently`
    const advice = 'Show them with --all, and replace them with "put --context"'
    throw new SunwiseError('HAS_SIBLINGS', `${problem}. ${advice}`, { extra: { siblings } })
  }
  if (context.output === 'text') {
    await print(terminal.stdout, winner.value)
    // Otherwise the shell prompt would follow the value on the same line.
    if (terminal.stdout.isTTY === true) await print(terminal.stdout, '\n')
  } else {
    const all = { ...keyMember(key), ...valueMembers(winner), etag, context: causal, siblings, receipt }
    await print(terminal.stdout, `${jsonText(all)}\n`)
  }
}

/** Reads all of `stream`. @throws SunwiseError `VALUE_TOO_LARGE` as soon as it exceeds the limit of any server */
async function readValue(stream: Readable): Promise<Uint8Array> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of stream as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > Limits.valueBytesMax) {
      throw new SunwiseError('VALUE_TOO_LARGE', `The value is larger than ${Limits.valueBytesMax} bytes`)
    }
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

async function valueArgument(context: CommandContext<'put'>, argument: string | undefined): Promise<Uint8Array> {
  const { file } = context.options
  if ((argument === undefined) === (file === undefined)) {
    throw new SunwiseError('BAD_REQUEST', 'put needs exactly one of: a value, - for standard input, or --file')
  }
  if (file !== undefined) {
    await using handle = await open(file)
    return await readValue(handle.createReadStream({ autoClose: false }))
  }
  if (argument === '-') return await readValue(context.terminal.stdin)
  if (argument!.includes(replacement)) {
    const message = 'The value is not UTF-8 or has U+FFFD; give it with --file, or - for standard input'
    throw new SunwiseError('BAD_REQUEST', message)
  }
  return Buffer.from(argument!)
}

async function printReceipt(
  context: CommandContext,
  key: string | Uint8Array,
  written: TransportWriteResponse,
  computed: object | undefined = written.value && valueMember(written.value),
): Promise<void> {
  const { receipt, expiresAtMs, siblings, etag, context: causal } = written
  if (receipt.degraded) degradedWarner(context, 'write')()
  if (context.output === 'text') {
    if (siblings > 1) note(context.terminal, `the key now has ${siblings} siblings`)
    return
  }
  const all = {
    ...keyMember(key),
    ...computed,
    existed: written.existed,
    receipt,
    expiresAtMs,
    siblings,
    etag,
    context: causal,
  }
  await print(context.terminal.stdout, `${jsonText(all)}\n`)
}

function write(context: CommandContext, op: WriteKind, key: Key, value: Uint8Array | undefined, request: WriteRequest) {
  return clientOf(context).transport().write(op, key, value, request, unchanged)
}

/** Returns the preconditions of a write, and its options that concern replicas. */
function writeRequestOf(context: CommandContext<'put' | 'delete' | 'touch' | 'incr' | 'edit'>): WriteRequest {
  const options: Partial<CommandContext<'put'>['options']> = context.options
  const { ifMatch, ifNoneMatch, idempotencyKey } = options
  return {
    context: options.context,
    ifMatch: ifMatch === undefined || ifMatch === '*' ? ifMatch : [ifMatch],
    ifNoneMatch: ifNoneMatch === true ? '*' : undefined,
    idempotencyKey: checkIdempotencyKey(idempotencyKey),
    w: levelOption(context, 'w'),
    durability: durabilityOption(context),
  }
}

/** Writes a value. Prints nothing on success, except with JSON output. */
export async function putCommand(context: CommandContext<'put'>, argument: string, value?: string): Promise<void> {
  const key = keyOf(context, argument)
  const ttlMs = ttlOption(context)
  const expiresAtMs = parsedOption(
    context,
    'expiresAt',
    parseTimeMs,
    'a date of the calendar with a time and a zone, such as 2030-01-31T12:00:00Z',
  )
  const isText = value !== undefined && value !== '-'
  const contentType = context.options.contentType ?? (isText ? DefaultType.text : undefined)
  const bytes = await valueArgument(context, value)
  const request = { ...writeRequestOf(context), ttlMs, expiresAtMs, contentType }
  await printReceipt(context, key, await write(context, 'put', key, bytes, request))
}

async function deletePrefix(context: CommandContext<'delete'>, argument: string): Promise<void> {
  const { w, durability, ...ofOneKey } = writeRequestOf(context)
  if (Object.values(ofOneKey).some((value) => value !== undefined)) {
    const message = '--context, --if-match and --idempotency-key are for one key, not for --prefix'
    throw new SunwiseError('BAD_REQUEST', message)
  }
  // An unset variable of a script must not empty the bucket.
  if (argument === '' && context.options.all !== true) {
    throw new SunwiseError('BAD_REQUEST', 'The prefix is empty; add --all to delete all keys of the bucket')
  }
  const client = clientOf(context)
  const deleted = await client.bucket().clear({
    ...(argument === '' ? { all: true } : { prefix: keyOf(context, argument) }),
    w,
    durability,
    onDegraded: degradedWarner(context, 'clear'),
  })
  await print(context.terminal.stdout, `${context.output === 'json' ? jsonText({ deleted }) : deleted}\n`)
}

/** Deletes a key. Succeeds if it does not exist. */
export async function deleteCommand(context: CommandContext<'delete'>, argument: string): Promise<void> {
  if (context.options.prefix === true) return await deletePrefix(context, argument)
  const key = keyOf(context, argument)
  const written = await write(context, 'delete', key, undefined, writeRequestOf(context))
  await printReceipt(context, key, written)
}

/** Gives a key a new time to live. @throws SunwiseError `NOT_FOUND` */
export async function touchCommand(context: CommandContext<'touch'>, argument: string): Promise<void> {
  const key = keyOf(context, argument)
  const ttlMs = ttlOption(context)
  const written = await write(context, 'touch', key, undefined, { ...writeRequestOf(context), ttlMs })
  if (written.existed !== false) return await printReceipt(context, key, written)
  if (written.receipt.degraded) degradedWarner(context, 'read')()
  throw new SunwiseError('NOT_FOUND', `There is no key ${jsonText(argument)}`)
}

/** Adds to a counter and prints the total, which has up to 64 bits. */
export async function incrCommand(context: CommandContext<'incr'>, argument: string, by?: string): Promise<void> {
  const key = keyOf(context, argument)
  const request = { ...writeRequestOf(context), ttlMs: ttlOption(context) }
  const operand = incrementOperand(by, { min: context.options.min, max: context.options.max })
  const written = await write(context, 'increment', key, operand, request)
  if (context.output === 'text') await print(context.terminal.stdout, `${textOfBytes(written.value!)}\n`)
  await printReceipt(context, key, written)
}

/** Returns the values of an option that may be given several times. */
function listOption({ options }: CommandContext<'edit'>, name: keyof Changes): readonly string[] {
  const values = options[name] ?? []
  if (!values.some((value) => value.includes(replacement))) return values
  throw new SunwiseError('BAD_REQUEST', `A value of --${name} is not UTF-8 or has U+FFFD; send the edit over HTTP`)
}

/** Returns the fields of an option by name. `parse` returns undefined for text that does not have the `form`. */
function fieldsOption<Content>(
  context: CommandContext<'edit'>,
  name: keyof Changes,
  form: string,
  parse: (text: string) => readonly [field: string, content: Content] | undefined,
): Record<string, Content> {
  const fields = new Map<string, Content>()
  for (const text of listOption(context, name)) {
    const parsed = parse(text)
    if (parsed === undefined) throw new SunwiseError('BAD_REQUEST', `--${name} is ${jsonText(text)}; expected ${form}`)
    const [field, content] = parsed
    if (fields.has(field))
      throw new SunwiseError('BAD_REQUEST', `--${name} has the field ${jsonText(field)} twice; give it once`)
    fields.set(field, content)
  }
  return Object.fromEntries(fields)
}

/** Splits at the first equals sign, so a value may have more of them. */
function parseAssignment(text: string): [field: string, value: string] | undefined {
  const at = text.indexOf('=')
  return at === -1 ? undefined : [text.slice(0, at), text.slice(at + 1)]
}

function parseIncrement(text: string): [field: string, by: number] | undefined {
  const [field, by] = parseAssignment(text) ?? [text, '1']
  return /^[+-]?\d+$/.test(by) && Number.isSafeInteger(Number(by)) ? [field, Number(by)] : undefined
}

/** Changes a set or a map. Prints each incremented field on a line, with its total after a tab. */
export async function editCommand(context: CommandContext<'edit'>, argument: string): Promise<void> {
  const key = keyOf(context, argument)
  const changes = {
    add: listOption(context, 'add'),
    remove: listOption(context, 'remove'),
    set: fieldsOption(context, 'set', 'a field and its value, such as note=gift', parseAssignment),
    increment: fieldsOption(context, 'increment', 'a field and a safe integer, such as pear=2', parseIncrement),
  } satisfies Changes
  if (editParts.every((part) => context.options[part] === undefined))
    throw new SunwiseError('BAD_REQUEST', 'edit needs at least one of: --add, --remove, --set or --increment')
  const request = { ...writeRequestOf(context), ttlMs: ttlOption(context) }
  const written = await write(context, 'edit', key, Buffer.from(JSON.stringify(changes)), request)
  const totals: Record<string, number> = written.value === undefined ? {} : JSON.parse(textOfBytes(written.value)!)
  if (context.output === 'text') {
    for (const [field, total] of Object.entries(totals))
      await print(context.terminal.stdout, `${lineText(Buffer.from(field))}\t${total}\n`)
  }
  await printReceipt(context, key, written, { totals })
}

/** Returns the keys that a prefix and the options for bounds select. */
function rangeOf(context: CommandContext<'list' | 'count' | 'watch'>, prefix: string | undefined): KeyRange {
  const bounds = (['gt', 'gte', 'lt', 'lte'] as const).flatMap((name) => {
    const bound = context.options[name]
    return bound === undefined ? [] : [[name, keyOf(context, bound)] as const]
  })
  return { ...Object.fromEntries(bounds), ...(prefix !== undefined && { prefix: keyOf(context, prefix) }) }
}

/** Prints the number of keys that `list` would print. */
export async function countCommand(context: CommandContext<'count'>, prefix?: string): Promise<void> {
  const options = {
    ...rangeOf(context, prefix),
    r: levelOption(context, 'r'),
    onDegraded: degradedWarner(context, 'read'),
  }
  const count = await clientOf(context).bucket().count(options)
  await print(context.terminal.stdout, `${context.output === 'json' ? jsonText({ count }) : count}\n`)
}

/** Prints one key per line. With `--values`, each of its values follows after a tab. */
export async function listCommand(context: CommandContext<'list'>, prefix?: string): Promise<void> {
  const limit = parsedOption(context, 'limit', integerFrom(1), 'a positive integer')
  const values = context.options.values === true
  const range = rangeOf(context, prefix)
  const r = levelOption(context, 'r')
  const client = clientOf(context)
  const listed: AsyncIterable<ListedKey & Partial<ListedEntry>> = client.bucket().list({
    values,
    onDegraded: degradedWarner(context, 'read'),
    r,
    reverse: context.options.reverse === true,
    ...range,
    limit,
  })
  const lines = new LinePrinter(context.terminal.stdout)
  try {
    for await (const { keyBytes: key, values: stored, etag } of listed) {
      const winner = stored?.[0]
      const line =
        context.output === 'json'
          ? jsonText({ ...keyMember(key), ...(winner && valueMembers(winner)), etag, siblings: stored?.length })
          : columnsOf(key, stored)
      if (!(await lines.add(line))) return
    }
  } catch (error) {
    await lines.flush()
    // `import` reads such a list, and must not take a part of it for the whole.
    if (values && context.output === 'json') await printFailureLine(context.terminal, error)
    throw error
  } finally {
    await lines.flush()
  }
}

/** Prints `put` or `delete` and the key, until it is interrupted. With `--values`, its values follow. */
export async function watchCommand(context: CommandContext<'watch'>, argument?: string): Promise<void> {
  const isKey = context.options.key === true
  const range = rangeOf(context, isKey ? undefined : argument)
  const key = keyOf(context, argument ?? '')
  const client = clientOf(context)
  const events: AsyncIterable<Omit<WatchEvent, 'entry'> & Partial<WatchEvent>> = client.bucket().watch({
    ...range,
    ...(isKey && { key }),
    values: context.options.values === true,
    onDegraded: degradedWarner(context, 'read'),
  })
  for await (const { type, keyBytes, entry, degraded } of events) {
    const winner = entry?.values[0]
    let line = `${type}\t${columnsOf(keyBytes, entry?.values)}`
    if (context.output === 'json') {
      const stored = winner && { ...valueMembers(winner), etag: entry!.etag, siblings: entry!.values.length }
      line = jsonText({ type, ...keyMember(keyBytes), ...stored, degraded })
    }
    if (!(await print(context.terminal.stdout, `${line}\n`))) return
  }
}
