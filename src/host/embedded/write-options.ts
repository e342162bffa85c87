/** Converts the options of an application's writes to those of the coordinator. */

import { optionsOfDelete, optionsOfPut } from '../../api/option-checks.ts'
import type { DeleteOptions, Key, PutOptions, Value } from '../../api/store.ts'
import { contentTypeOf } from '../../api/value-encoding.ts'
import type { WriteOptions } from '../../replication/requests.ts'
import { parseContext } from '../../server/http/request-fields.ts'

/** The default for `options`. Calls that pass it take a faster path. */
export const noOptions = Object.freeze({})
const ownedKey: WriteOptions = Object.freeze({ ownsKey: true })
const copiedKey: WriteOptions = Object.freeze({})

export function putOptionsOf(key: Key, value: Value, options: PutOptions): WriteOptions {
  if (options !== noOptions) optionsOfPut.check(options)
  return valueOptionsOf(key, value, options)
}

export function deleteOptionsOf(key: Key, options: DeleteOptions): WriteOptions {
  if (options !== noOptions) optionsOfDelete.check(options)
  return writeOptionsOf(key, options)
}

export function valueOptionsOf(key: Key, value: Value, options: PutOptions): WriteOptions {
  const wanted = writeOptionsOf(key, options)
  const contentType = contentTypeOf(value)
  return contentType === undefined || options.contentType !== undefined ? wanted : { ...wanted, contentType }
}

export function writeOptionsOf(key: Key, options: PutOptions): WriteOptions {
  const ownsKey = typeof key === 'string'
  if (options === noOptions) return ownsKey ? ownedKey : copiedKey
  const { context, ifMatch } = options
  return {
    ownsKey,
    r: options.r,
    w: options.w,
    sloppy: options.sloppy,
    timeoutMs: options.timeoutMs,
    context: context === undefined ? undefined : parseContext(context),
    ifMatch:
      typeof ifMatch === 'string' && ifMatch !== '*' ? [ifMatch] : (ifMatch as readonly string[] | '*' | undefined),
    ifNoneMatch: options.ifNoneMatch,
    ttlMs: options.ttlMs,
    contentType: options.contentType,
    durability: options.durability,
  }
}
