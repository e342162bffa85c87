/**
 * Converts the values that an application stores to bytes. Text and bytes are stored as they are. A
 * value read from a store keeps its bytes and content type. Everything else is stored as JSON.
 */
import { SunwiseError } from '../base/errors.ts'
import { type BytesLike, bytesOfValue, isBytesLike } from '../base/given-bytes.ts'
import { ValueAnswer } from './answers.ts'
import type { Value } from './store.ts'

const jsonType = 'application/json'

const encoder = new TextEncoder()

function isPlain(value: Value): value is string | BytesLike {
  return typeof value === 'string' || value instanceof Uint8Array || isBytesLike(value)
}

/**
 * Returns the content type of a value that is stored without one, or undefined for the store's
 * default.
 */
export function contentTypeOf(value: Value): string | undefined {
  if (isPlain(value)) return undefined
  return value instanceof ValueAnswer ? value.contentType : jsonType
}

/**
 * Returns the bytes to store. Text is encoded, and bytes are a view of the caller's memory. @throws
 * BAD_REQUEST
 */
export function encodeValue(value: Value): Uint8Array {
  if (isPlain(value)) return bytesOfValue(value)
  return value instanceof ValueAnswer ? value.value : encoder.encode(jsonOf(value))
}

function jsonOf(value: Value): string {
  const refuse = (type: string, cause?: unknown): never => {
    throw new SunwiseError(
      'BAD_REQUEST',
      `The value is ${type}; expected bytes, a string, or a JSON-serializable value`,
      {
        cause,
      },
    )
  }
  if (typeof value === 'number' && !Number.isFinite(value)) return refuse(String(value))
  if (typeof value === 'object' && value !== null && !('toJSON' in value)) {
    // JSON.stringify would turn a Map, or a promise without `await`, into {}.
    const tag = Object.prototype.toString.call(value).slice(8, -1)
    if (tag !== 'Object' && tag !== 'Array') return refuse(`of type ${tag}`)
  }
  try {
    return JSON.stringify(value) ?? refuse(typeof value)
  } catch (error) {
    if (error instanceof SunwiseError) throw error
    return refuse(`not JSON-serializable (${(error as Error).message})`, error)
  }
}
