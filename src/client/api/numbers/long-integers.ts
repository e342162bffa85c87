/**
 * Carries long integers past a schema. A schema checks plain reads too, so it expects numbers. It
 * therefore gets each bigint as a rounded number, and its output gets the bigint back.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { quotedKey } from '../key-bytes.ts'
import type { Key } from '../store.ts'
import { isContainer, isUnsafe } from './exact-json.ts'

/** Returns `value` with each primitive replaced by its result. It copies only the objects that change. */
function mapLeaves(
  value: unknown,
  map: (leaf: unknown, path: string) => unknown,
  path = '',
  outer: unknown[] = [],
): unknown {
  if (!isContainer(value)) return map(value, path)
  // The encoder refuses a circular value later.
  if (ArrayBuffer.isView(value) || outer.includes(value)) return value
  let copy: object | undefined
  outer.push(value)
  for (const name of Object.keys(value)) {
    const part = value[name]
    const mapped = mapLeaves(part, map, `${path}\0${name}`, outer)
    if (Object.is(mapped, part)) continue
    copy ??= Array.isArray(value) ? [...value] : Object.setPrototypeOf({ ...value }, Object.getPrototypeOf(value))
    Reflect.set(copy!, name, mapped)
  }
  outer.pop()
  return copy ?? value
}

/** Returns the number of a leaf that is, or spells, a number beyond 2^53. */
function unsafeNumberOf(leaf: unknown): number | undefined {
  const isNumeric =
    typeof leaf === 'number' || typeof leaf === 'bigint' || (typeof leaf === 'string' && /^-?\d/.test(leaf))
  return isNumeric && isUnsafe(Number(leaf)) ? Number(leaf) : undefined
}

/** Spares most values the paths of `mapLeaves`. A deep value may be circular, so it counts as having one. */
function mayHaveBigint(value: unknown, depth = 0): boolean {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return typeof value === 'bigint'
  return depth > 64 || Object.values(value).some((part) => mayHaveBigint(part, depth + 1))
}

export class RoundedValue {
  /** The value as a plain read would return it. */
  readonly value: unknown
  /** The leaves of the exact value that are beyond 2^53, by their number and then by their path. */
  readonly #leaves = new Map<number, Map<string, unknown>>()

  constructor(exact: unknown) {
    this.value = exact
    if (!mayHaveBigint(exact)) return
    this.value = mapLeaves(exact, (leaf, path) => {
      const number = unsafeNumberOf(leaf)
      if (number !== undefined) this.#leaves.set(number, (this.#leaves.get(number) ?? new Map()).set(path, leaf))
      return typeof leaf === 'bigint' ? Number(leaf) : leaf
    })
  }

  /**
   * Returns the schema's output with the digits of each rounded integer, also if the schema has
   * moved it, or has made a string of it.
   *
   * @throws INTEGER_OVERFLOW if it has moved one of two integers that round to the same number
   */
  restore(key: Key, output: unknown): unknown {
    if (this.#leaves.size === 0) return output
    return mapLeaves(output, (leaf, path) => {
      const leaves = this.#leaves.get(unsafeNumberOf(leaf) ?? 0)
      if (leaves === undefined) return leaf
      const [source, other] = leaves.has(path) ? [leaves.get(path)] : new Set(leaves.values())
      if (other !== undefined && [...leaves.values()].some((each) => typeof each === 'bigint')) {
        const message =
          `Cannot change ${quotedKey(key)}: its schema moves ${source} or ${other}, which are the same number. ` +
          'Use the bucket without the schema, or store such integers as strings'
        throw new SunwiseError('INTEGER_OVERFLOW', message)
      }
      if (typeof source !== 'bigint') return leaf
      return typeof leaf === 'string' ? String(source) : source
    })
  }
}
