/**
 * Encodes the header lines of responses to requests for keys, directly as bytes. The frequent lines
 * are cached, so that they need no allocation.
 */
import type { ReadResponse, Receipt } from '../../../model/requests.ts'
import type { Output } from '../../output.ts'
import { pushCompleteReceipt, pushContentType, pushReceipt } from './stored-value.ts'

const lineEnd = 0x0a0d
const etagName = Buffer.from('ETag: "')
const contextName = Buffer.from('Sunwise-Context: ')

/** Returns the lines for a flat list of names and values. */
export function linesOf(fields: readonly string[]): string {
  let text = ''
  for (let at = 0; at < fields.length; at += 2) text += `${fields[at]}: ${fields[at + 1]}\r\n`
  return text
}

/** Removes the lines from an output, and returns them as a flat list of names and values. */
export function takeFields(lines: Output): string[] {
  const texts = lines.takeText().split('\r\n').slice(0, -1)
  return texts.flatMap((line) => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 2)])
}

/** Writes a line with a natural number, if there is one. `name` includes the colon and the space. */
export function writeNumber(lines: Output, name: Uint8Array, value: number | undefined): void {
  if (value === undefined) return
  lines.raw(name)
  lines.decimal(value)
  lines.u16(lineEnd)
}

/** Writes the ETag and the context of a response. */
export function writeVersion(lines: Output, { etag, context }: Pick<ReadResponse, 'etag' | 'context'>): void {
  if (etag !== undefined) {
    lines.raw(etagName)
    lines.rawText(etag)
    lines.rawText('"\r\n')
  }
  if (context === undefined) return
  lines.raw(contextName)
  lines.base64Url(context)
  lines.u16(lineEnd)
}

function encode<Value>(push: (fields: string[], value: Value) => void, value: Value): Buffer {
  const fields: string[] = []
  push(fields, value)
  return Buffer.from(linesOf(fields), 'latin1')
}

let latestType = { contentType: '', bytes: encode(pushContentType, '') }
let latestReceipt: { readonly receipt: Receipt; readonly bytes: Buffer } | undefined

/** Writes the lines of `pushContentType`. */
export function writeContentType(lines: Output, contentType: string): void {
  if (contentType !== latestType.contentType) latestType = { contentType, bytes: encode(pushContentType, contentType) }
  lines.raw(latestType.bytes)
}

const hasSameAcks = (a: Receipt, b: Receipt): boolean =>
  a.acks === b.acks && a.replicas === b.replicas && a.degraded === b.degraded && a.linearizable === b.linearizable

/**
 * Caches the lines of complete receipts. The client library asks for one with every response, and
 * most responses share a few `Receipt` objects.
 */
const completeReceiptLines = new WeakMap<Receipt, Buffer>()

function completeLinesOf(receipt: Receipt): Buffer {
  const known = completeReceiptLines.get(receipt)
  if (known !== undefined) return known
  const bytes = encode(pushCompleteReceipt, receipt)
  completeReceiptLines.set(receipt, bytes)
  return bytes
}

/** Writes the lines of `pushCompleteReceipt` if `isComplete`, and otherwise those of `pushReceipt`. */
export function writeReceipt(lines: Output, receipt: Receipt, isComplete: boolean): void {
  if (isComplete) return lines.raw(completeLinesOf(receipt))
  if (latestReceipt === undefined || !hasSameAcks(receipt, latestReceipt.receipt))
    latestReceipt = { receipt, bytes: encode(pushReceipt, receipt) }
  lines.raw(latestReceipt.bytes)
}
