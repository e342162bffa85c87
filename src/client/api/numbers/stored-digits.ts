/**
 * Keeps the digits of stored numbers while the function of an update or a transaction changes a value.
 *
 * Suppose another language has stored `{"id":1234567890123456789,"eth":0.123456789012345678,"likes":1}`.
 * The function gets the id as a bigint, which has all digits, and throws in arithmetic with a number.
 * It gets `eth` as a rounded number, because arithmetic on decimals may round. If the result still
 * has that number, the write uses the stored literal, and likewise for `19.90`, `2.0`, `1e3` and `-0`.
 *
 * A number has no identity, so the write looks for its origin in this order:
 *
 * 1. The same field of the same object, wherever the function has put that object.
 * 2. The same path in the key's stored value.
 * 3. The nearest place with that number (`nearest`), unless that may be a coincidence (`isLikely`).
 */
import { SunwiseError } from '../../../base/errors.ts'
import { quotedKey } from '../key-bytes.ts'
import type { Key } from '../store.ts'
import {
  hasSpecialLiteral,
  isContainer,
  isLongInteger,
  isRawNumber,
  isUnsafe,
  parseWithBigints,
  parseWithLiterals,
  rawNumberOf,
} from './exact-json.ts'

type Holder = Record<string, unknown>

/** Where a number is: its key and path without the indexes of arrays, and the last name in that path. */
type Column = { readonly path: string; readonly name: string }

/** An object or an array of the value that is being written. */
type Place = {
  readonly holder: Holder
  readonly column: Column
  readonly parent: Place | undefined
  /** What the stored values of the key have at the same path. */
  readonly olds: readonly Holder[]
  readonly isInArray: boolean
  isInOrder?: boolean
}

/** Separate reads can parse any number of values. Beyond this many, only those with special literals are kept. */
const plainTextsMax = 1024
/** A number with this many digits does not appear twice by chance. */
const rareDigitsMin = 12

const nameOf = (key: Key): string => (typeof key === 'string' ? key : Buffer.from(key as Uint8Array).toString())

const columnOf = (outer: Column, holder: Holder, name: string): Column =>
  Array.isArray(holder) ? outer : { path: `${outer.path}\0${name}`, name }

/** A Map takes -0 for 0. */
const idOf = (number: number): number | string => (Object.is(number, -0) ? '-0' : number)

/** Returns the literal of a stored number, unless the function has got it as a bigint. */
function literalOf(leaf: unknown): string | undefined {
  if (typeof leaf === 'number') return String(leaf)
  return isRawNumber(leaf) && !isLongInteger(leaf.rawJSON) ? leaf.rawJSON : undefined
}

const significantDigitsOf = (literal: string): string => literal.replace(/e.*|\D/gi, '').replace(/^0+|(?<!0)0+$/g, '')

/** Whether a literal has digits that its number lacks, and not just another format. */
const isRounded = (literal: string): boolean =>
  significantDigitsOf(literal) !== significantDigitsOf(String(Number(literal)))

/** The stored literals of one number. */
class Literals {
  /** How often each literal is stored. */
  readonly counts = new Map<string, number>()
  readonly byPath = new Map<string, Set<string>>()
  readonly byName = new Map<string, Set<string>>()

  add(literal: string, { path, name }: Column): void {
    this.counts.set(literal, (this.counts.get(literal) ?? 0) + 1)
    this.byPath.set(path, (this.byPath.get(path) ?? new Set<string>()).add(literal))
    this.byName.set(name, (this.byName.get(name) ?? new Set<string>()).add(literal))
  }

  /** Returns the literals of the same column, or else of the same name, or else all. */
  nearest({ path, name }: Column): { readonly found: string[]; readonly by: 'path' | 'name' | 'number' } {
    const [ofPath, ofName] = [this.byPath.get(path), this.byName.get(name)]
    if (ofPath !== undefined) return { found: [...ofPath], by: 'path' }
    return ofName === undefined ? { found: [...this.counts.keys()], by: 'number' } : { found: [...ofName], by: 'name' }
  }
}

/** For the bytes that a function has read with a separate call: finds its digits, if the present code is its own. */
export const separateValues = new WeakMap<Uint8Array, () => StoredDigits | undefined>()

export const separateDigitsOf = (value: Uint8Array): StoredDigits | undefined => separateValues.get(value)?.()

/** The JSON values that one run of a function has parsed. */
export class StoredDigits {
  /** By key and text: the values with `RawNumber`s, which the function cannot change. Most are never parsed. */
  #stored: Map<string, Map<string, Holder | undefined>> | undefined
  #plainTexts = 0
  /** The stored form of each object that the function has got. Defined once a value has a special literal. */
  #origins: WeakMap<object, Holder> | undefined
  /** By `idOf`, for the numbers that have a special literal. Computed for the first write after a parse. */
  #literals: Map<number | string, Literals> | undefined

  /** Whether JSON.stringify would lose something of the values so far. */
  get hasSpecial(): boolean {
    return this.#origins !== undefined
  }

  /** Returns a stored value as the function gets it. @throws SyntaxError */
  parse(key: Key, text: string): unknown {
    // A text that is no JSON must not be added.
    const plain: unknown = JSON.parse(text)
    if (this.addIfPlain(key, text)) return plain
    const value = parseWithBigints(text)
    const texts = this.#textsOf(key)
    const root = texts.get(text) ?? { '': parseWithLiterals(text) }
    texts.set(text, root)
    this.#origins ??= new WeakMap()
    this.#link(value, root[''])
    return value
  }

  /**
   * Returns whether a stored value has no special literal. Such a value counts too, because its
   * numbers must not get the digits of equal ones.
   */
  addIfPlain(key: Key, text: string): boolean {
    if (hasSpecialLiteral(text)) return false
    if (++this.#plainTexts <= plainTextsMax) this.#textsOf(key).set(text, undefined)
    return true
  }

  /** Returns the stored values of a key, for an addition. */
  #textsOf(key: Key): Map<string, Holder | undefined> {
    this.#literals = undefined
    this.#stored ??= new Map()
    const texts = this.#stored.get(nameOf(key)) ?? new Map<string, Holder | undefined>()
    this.#stored.set(nameOf(key), texts)
    return texts
  }

  /** Whether `stringify` can write a leaf that JSON.stringify cannot, such as the Infinity of a stored 1e400. */
  canWrite(leaf: unknown): boolean {
    return typeof leaf === 'bigint' || (typeof leaf === 'number' && this.#index().has(leaf))
  }

  /** Returns the JSON to write to `key`. @throws BAD_REQUEST if the digits of a decimal are not certain */
  stringify(key: Key, value: unknown): string {
    /** How often each literal is still in its place. Only the second pass knows that for all of them. */
    const kept = new Map<string, number>()
    let isComplete = true
    const text = this.#write(key, value, (literal) => {
      if (literal === undefined) isComplete = false
      else kept.set(literal, (kept.get(literal) ?? 0) + 1)
      return literal
    })
    return isComplete ? text : this.#write(key, value, (literal, find) => literal ?? find(kept))
  }

  /** `choose` gets the literal of a number that is in its place, or else undefined, and a search for it. */
  #write(
    key: Key,
    value: unknown,
    choose: (
      literal: string | undefined,
      find: (kept: Map<string, number>) => string | undefined,
    ) => string | undefined,
  ): string {
    const index = this.#index()
    const places = new Map<object, Place>()
    const roots = [...(this.#stored?.get(nameOf(key))?.values() ?? [])].filter(isContainer)
    const top = { column: { path: nameOf(key), name: '' }, parent: undefined, olds: roots, isInArray: false }
    const replace = (holder: Holder, name: string, part: unknown): unknown => {
      // The application may have given bigints a `toJSON`, whose result is `part`.
      const given = typeof holder[name] === 'bigint' ? holder[name] : part
      if (typeof given === 'bigint') return rawNumberOf(String(given))
      const literals = typeof part === 'number' ? index.get(idOf(part)) : undefined
      if (literals === undefined && !isContainer(part)) return part
      const place = places.get(holder) ?? { ...top, holder }
      const column = columnOf(place.column, holder, name)
      if (isContainer(part)) {
        const olds = place.olds.map((old) => old[name]).filter(isContainer)
        places.set(part, {
          holder: part,
          column,
          parent: place,
          olds,
          isInArray: place.isInArray || Array.isArray(part),
        })
        return part
      }
      const isNew = place.olds.every((old) => literalOf(old[name]) === undefined)
      const literal = choose(this.#inPlace(place, name, part as number, literals!.byPath.get(column.path)), (kept) =>
        literalOfMoved(key, { number: part as number, column, isNew }, literals!, kept),
      )
      return literal === undefined ? part : rawNumberOf(literal)
    }
    return JSON.stringify(value, function (this: Holder, name: string, part: unknown) {
      return replace(this, name, part)
    })
  }

  /** Returns the literal of a number that is where it was. `ofColumn` has the stored literals of its column. */
  #inPlace(place: Place, name: string, number: number, ofColumn: Set<string> | undefined): string | undefined {
    const literalIn = (old: Holder | undefined): string | undefined => {
      const literal = literalOf(old?.[name])
      return literal !== undefined && Object.is(Number(literal), number) ? literal : undefined
    }
    const own = Array.isArray(place.holder) ? undefined : literalIn(this.#origins!.get(place.holder))
    if (own !== undefined) return own
    const atPath = new Set(place.olds.map(literalIn).filter((literal) => literal !== undefined))
    // An index proves nothing if the elements have moved, and another one has other digits for the number.
    const isCertain = !differ(atPath) && (ofColumn === undefined || isInOrder(place) || !differ(ofColumn))
    return isCertain ? [...atPath][0] : undefined
  }

  #link(value: unknown, stored: unknown): void {
    if (!isContainer(stored)) return
    this.#origins!.set(value as Holder, stored)
    for (const name of Object.keys(stored)) this.#link((value as Holder)[name], stored[name])
  }

  #index(): Map<number | string, Literals> {
    if (this.#literals !== undefined) return this.#literals
    const index = new Map<number | string, Literals>()
    this.#forEachLiteral((literal) => {
      const number = Number(literal)
      if (String(number) !== literal && !index.has(idOf(number))) index.set(idOf(number), new Literals())
    })
    if (index.size > 0)
      this.#forEachLiteral((literal, column) => index.get(idOf(Number(literal)))?.add(literal, column))
    this.#literals = index
    return index
  }

  #forEachLiteral(visit: (literal: string, column: Column) => void): void {
    const walk = (holder: Holder, outer: Column): void => {
      for (const name of Object.keys(holder)) {
        const [part, column] = [holder[name], columnOf(outer, holder, name)]
        const literal = literalOf(part)
        if (literal !== undefined) visit(literal, column)
        else if (isContainer(part)) walk(part, column)
      }
    }
    for (const [path, texts] of this.#stored ?? []) {
      for (const [text, known] of texts) {
        const root = known ?? { '': JSON.parse(text) }
        texts.set(text, root)
        walk(root, { path, name: '' })
      }
    }
  }
}

/** Whether literals of one number are different decimals. */
const differ = (literals: ReadonlySet<string>): boolean => literals.size > 1 && literals.values().some(isRounded)

/** Whether the arrays around a place, and their elements, still have all their stored primitives. */
function isInOrder(place: Place): boolean {
  const isUnchanged = (stored: unknown, now: unknown): boolean =>
    isContainer(stored) || (isRawNumber(stored) ? Number(stored.rawJSON) === Number(now) : stored === now)
  place.isInOrder ??=
    !place.isInArray ||
    (isInOrder(place.parent!) &&
      place.olds.some((old) => Object.keys(old).every((name) => isUnchanged(old[name], place.holder[name]))))
  return place.isInOrder
}

/** A number of the result that is not in its place. `isNew` if the stored value has no number there. */
type Stray = { readonly number: number; readonly column: Column; readonly isNew: boolean }

/** Returns the literal of a number that the function has moved or copied, or undefined if it has computed it. */
function literalOfMoved(key: Key, stray: Stray, literals: Literals, kept: Map<string, number>): string | undefined {
  const { found, by } = literals.nearest(stray.column)
  const moved = found.filter((literal) => literals.counts.get(literal)! > (kept.get(literal) ?? 0))
  const origins = moved.length > 0 ? moved : found
  const isAnyRounded = origins.some(isRounded)
  if (!isLikely(stray, by, moved.length > 0, isAnyRounded)) return undefined
  if (origins.length === 1) return origins[0]
  if (!isAnyRounded || (moved.length === 0 && found.includes(String(stray.number)))) return undefined
  const message =
    `Cannot write ${quotedKey(key)}: the stored ${origins[0]} and ${origins[1]} are the same number, and the ` +
    'result does not tell them apart. Change the objects in place, or store such decimals as strings'
  throw new SunwiseError('BAD_REQUEST', message)
}

/** For example, `likes` that rise to 2 are no copy of `"price":2.0`, but a second 0.1234567890123456 is one. */
function isLikely(
  { number, isNew }: Stray,
  by: 'path' | 'name' | 'number',
  isMoved: boolean,
  isAnyRounded: boolean,
): boolean {
  if (isUnsafe(number) || Object.is(number, -0) || significantDigitsOf(String(number)).length >= rareDigitsMin)
    return true
  if (!Number.isInteger(number)) return isMoved || isNew
  if (by === 'path') return isMoved || !isAnyRounded
  return isMoved && isNew && (by === 'name' || isAnyRounded)
}
