/**
 * The namespace of a keyv adapter. A call does not say which Keyv makes it, so an adapter refuses a
 * Keyv with a second namespace. A single Keyv may change its own.
 *
 * The test suite of keyv requires one exception: a Keyv 5 may get an adapter that another has used
 * already. Keyv 5 begins each key with its namespace, so calls with keys then work for both. Calls
 * without keys are refused where they could reach the keys of the other one.
 */
import { SunwiseError } from '../../base/errors.ts'

type Name = string | undefined

export class Namespace {
  name: Name
  hasKeyv6 = false
  #instances = 0
  #isUsed = false
  /** The name that the application gave the adapter before any Keyv 6 had it. */
  #preset: Name
  /** The name before the latest assignment, until the adapter is used. */
  #replaced: { readonly name: Name } | undefined
  /** Whether the latest instance is a Keyv 6 that has assigned no namespace. */
  #isUnnamed = false
  /** All names, if instances of Keyv 5 with several share the adapter. */
  readonly #shared = new Set<Name>()
  #isEarlierInUse = false

  assign(name: Name): void {
    const isNew = this.#isUnnamed
    this.#isUnnamed = false
    if (this.#instances > 1 && name !== this.name) {
      if (isNew) this.#instances--
      throw conflict()
    }
    this.#replaced = { name: this.name }
    this.name = name
  }

  /** A new Keyv 5 reads `opts` right after it has assigned its namespace. */
  addKeyv5(): void {
    const replaced = this.#replaced
    this.#replaced = undefined
    if (replaced === undefined) return
    if (this.#instances === 0 || replaced.name === this.name) this.#instances++
    else if (this.#isUsed && !this.hasKeyv6) this.#shared.add(replaced.name).add(this.name)
    else {
      this.name = replaced.name
      throw conflict()
    }
  }

  /** A new Keyv 6 reads `capabilities`, and then assigns its namespace if it has one. */
  addKeyv6(): void {
    if (this.#instances++ === 0) this.#preset = this.name
    this.hasKeyv6 = true
    this.#isUnnamed = true
  }

  /** Returns the namespace of the Keyv that has passed a key. @throws BAD_CONFIG if it is unclear */
  ofKey(key: string): Name {
    if (this.#shared.size === 0) return this.ofIterator()
    const starts = Array.from(key.matchAll(/:/g), ({ index }) => key.slice(0, index))
    const [name, ...others] = starts.filter((start) => this.#shared.has(start))
    if (name === undefined || others.length > 0) throw conflict()
    this.#isEarlierInUse ||= name !== this.name
    return name
  }

  /** Returns the latest namespace. @throws BAD_CONFIG if a Keyv with another one is in use */
  ofIterator(): Name {
    this.#isUsed = true
    this.#replaced = undefined
    if (this.#isEarlierInUse || (this.#isUnnamed && this.name !== this.#preset)) throw conflict()
    return this.name
  }

  /** Returns the only namespace. @throws BAD_CONFIG if there are several */
  ofClear(): Name {
    if (this.#shared.size === 0) return this.ofIterator()
    // Keyv 5 ignores this failure by default.
    process.emitWarning(conflict())
    throw conflict()
  }
}

function conflict(): SunwiseError {
  const message = 'Instances of Keyv with different namespaces share an adapter; call keyvAdapter() for each Keyv'
  return new SunwiseError('BAD_CONFIG', message)
}
