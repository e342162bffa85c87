/**
 * Converts the values that an application stores to bytes. Text and bytes are stored as they are. A
 * value read from a store keeps its bytes and content type. Everything else is stored as JSON. The
 * content type tells the three forms apart.
 */

import { SunwiseError } from '../../base/errors.ts'
import { DefaultType } from '../../model/versions/content-types.ts'
import type { StoredDigits } from './numbers/stored-digits.ts'
import { isStoredValue } from './results.ts'
import type { Key, StoredValue, Value } from './store.ts'
import { TextEncoder } from './text-codecs.ts'
import { type BytesLike, isBytesLike, valueToBytes } from './to-bytes.ts'
import { formOfStored } from './value-decoding.ts'

const depthMax = 1000
const pathCharactersMax = 200

const encoder = new TextEncoder()

/** For the write of a function, which may have bigints, and keeps the digits that the function has read. */
export type ExactWrite = { readonly key: Key; readonly digits: StoredDigits }

function isPlain(value: Value | bigint): value is string | BytesLike {
  return typeof value === 'string' || value instanceof Uint8Array || isBytesLike(value)
}

function formOf(value: Value | bigint): keyof typeof DefaultType {
  if (typeof value === 'string') return 'text'
  return isPlain(value) ? 'bytes' : 'json'
}

/** Returns the content type of a value that is stored without one, or undefined for the store's default. */
export function contentTypeOf(value: Value | bigint): string | undefined {
  if (isPlain(value)) return typeof value === 'string' ? DefaultType.text : undefined
  return isStoredValue(value) ? value.contentType : DefaultType.json
}

/** Returns the bytes to store. Text is encoded, and bytes are a view of the caller's memory. @throws BAD_REQUEST */
export function encodeValue(value: Value | bigint, exact?: ExactWrite): Uint8Array {
  if (isPlain(value)) return valueToBytes(value)
  return isStoredValue(value) ? value.value : valueToBytes(jsonOf(value, exact))
}

/**
 * Encodes the value that replaces `old`, so that `decodeValue` returns it again. It keeps the
 * content type of `old` if that type can hold it.
 *
 * @throws BAD_REQUEST
 */
export function encodeReplacement(
  next: Value | bigint,
  old: StoredValue | undefined,
  exact?: ExactWrite,
): Pick<StoredValue, 'value' | 'contentType'> {
  const own = { value: encodeValue(next, exact), contentType: contentTypeOf(next) ?? DefaultType.bytes }
  if (old === undefined || isStoredValue(next)) return own
  const oldForm = formOfStored(old)
  const form = formOf(next)
  if (form === oldForm) return { value: own.value, contentType: old.contentType }
  // The readers of a JSON string expect its quotes.
  const isJsonString = form === 'text' && oldForm === 'json' && old.text().trimStart().startsWith('"')
  return isJsonString ? { value: encoder.encode(JSON.stringify(next)), contentType: old.contentType } : own
}

function jsonOf(value: Value | bigint, exact: ExactWrite | undefined): string {
  try {
    const plainLoss = lossIn(value, '', 0)
    if (plainLoss === undefined && exact?.digits.hasSpecial !== true) return JSON.stringify(value)
    const loss = plainLoss && exact ? lossIn(value, '', 0, exact.digits) : plainLoss
    if (loss === undefined) return exact!.digits.stringify(exact!.key, value)
    const path = loss.path.length > pathCharactersMax ? `${loss.path.slice(0, pathCharactersMax)}...` : loss.path
    const message =
      path === ''
        ? `The value is ${loss.what}; expected bytes, a string, or a JSON-serializable value`
        : `Cannot store the value as JSON: value${path} is ${loss.what}; convert it to an array, an object or a string`
    throw new SunwiseError('BAD_REQUEST', message)
  } catch (cause) {
    if (cause instanceof SunwiseError) throw cause
    throw new SunwiseError('BAD_REQUEST', `Cannot store the value as JSON: ${String(cause)}`, { cause })
  }
}

/** A part of a value that JSON cannot represent. `path` is like `.users[3].tags`. */
type Loss = { readonly what: string; path: string }

const lossOf = (what: string): Loss => ({ what, path: '' })

/**
 * Finds the first part that JSON.stringify would drop or change. A replacer could do the same, but
 * makes JSON.stringify several times slower.
 */
function lossIn(value: unknown, key: string | number, depth: number, digits?: StoredDigits): Loss | undefined {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return undefined
  if (Number.isFinite(value) || digits?.canWrite(value) === true) return undefined
  if (typeof value === 'number') return lossOf(String(value))
  if (value === undefined) return lossOf('undefined')
  if (depth > depthMax) return lossOf(`circular, or nested more than ${depthMax} levels deep`)
  const { toJSON } = value as { readonly toJSON?: unknown }
  // The `toJSON` of a Buffer returns an object that no reader turns back into bytes.
  if (typeof toJSON !== 'function' || ArrayBuffer.isView(value)) return lossInParts(value, depth, digits)
  const replacement: unknown = toJSON.call(value, String(key))
  if (replacement === null && tagOf(value) === 'Date') return lossOf('an invalid Date')
  const isObject = typeof replacement === 'object' && replacement !== null
  return isObject ? lossInParts(replacement, depth, digits) : lossIn(replacement, key, depth + 1, digits)
}

function lossInParts(value: object, depth: number, digits?: StoredDigits): Loss | undefined {
  if (typeof value !== 'object') return lossOf(`a ${typeof value}`)
  if (Array.isArray(value)) {
    for (let index = 0; index < value.length; index++) {
      const loss = lossIn(value[index], index, depth + 1, digits)
      if (loss === undefined) continue
      loss.path = `[${index}]${loss.path}`
      return loss
    }
    return undefined
  }
  if (value.constructor !== Object) {
    if (tagOf(value) !== 'Object') return lossOf(`of type ${tagOf(value)}`)
    if (hasOnlyHiddenState(value))
      return lossOf(`an instance of ${value.constructor?.name || 'a class'} without public fields or toJSON`)
  }
  for (const name in value) {
    const part = (value as Record<string, unknown>)[name]
    // A reader gets undefined for a property that JSON leaves out, so nothing is lost.
    const loss = part === undefined ? undefined : lossIn(part, name, depth + 1, digits)
    if (loss === undefined || !Object.hasOwn(value, name)) continue
    loss.path = `${/^[A-Za-z_$][\w$]*$/.test(name) ? `.${name}` : `[${JSON.stringify(name)}]`}${loss.path}`
    return loss
  }
  return undefined
}

/** The use of a private field in the source of a class, or the forms that compilers give it for older engines. */
const privateField = /\.#[\p{ID_Continue}$]+(?![\p{ID_Continue}$(])|\.set\(this\b|private\w*\(this\b/iu

/**
 * Whether JSON would show an instance as `{}` although it has state. Private fields cannot be
 * listed, so this looks for their signs. An instance whose optional fields are all unset has none.
 */
function hasOnlyHiddenState(instance: object): boolean {
  for (const name in instance)
    if (Object.hasOwn(instance, name) && Reflect.get(instance, name) !== undefined) return false
  if (Reflect.ownKeys(instance).length > Object.keys(instance).length) return true
  // The last prototype is that of all objects, possibly of another realm.
  for (let own = Object.getPrototypeOf(instance); own && Object.getPrototypeOf(own); own = Object.getPrototypeOf(own))
    if (privateField.test(String(own.constructor))) return true
  return false
}

/** Returns the name of a built-in type. Unlike `instanceof`, it works across realms. */
const tagOf = (value: object): string => Object.prototype.toString.call(value).slice(8, -1)
