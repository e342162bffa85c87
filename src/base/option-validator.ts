/**
 * Refuses unknown and empty options. An option that is misspelled, or that has another name in
 * another API, must not be silently ignored. Nor must one that is empty because a setting of the
 * application is missing: `join: []` would start a separate store, and `prefix: ''` list all keys.
 */
import { type ErrorCode, SunwiseError } from './errors.ts'
import { quote, suggest } from './suggestion.ts'

/**
 * Checks that `signal` is an AbortSignal. A common mistake is to pass the AbortController.
 *
 * @throws BAD_REQUEST or BAD_CONFIG
 */
export function checkSignal(signal: unknown, code: 'BAD_REQUEST' | 'BAD_CONFIG' = 'BAD_REQUEST'): void {
  if (signal === undefined) return
  if (typeof signal === 'object' && signal !== null && 'aborted' in signal && 'addEventListener' in signal) return
  throw new SunwiseError(code, "The option 'signal' is not an AbortSignal; pass the `signal` of a controller")
}

/** Requires a number. A numeric string would pass range checks, but `+` would concatenate it. */
function checkMs(name: string, value: unknown, code: ErrorCode): void {
  if (typeof value === 'number') return
  throw new SunwiseError(code, `The option '${name}' is of type ${typeof value}; expected a number of milliseconds`)
}

/** Whether a value is null, a text or bytes of length 0, or a list that is empty or has such an item. */
export function isEmpty(value: unknown): boolean {
  if (typeof value !== 'object') return value === ''
  if (Array.isArray(value)) return value.length === 0 || value.some(isEmpty)
  return value === null || (value as Partial<ArrayBuffer>).byteLength === 0
}

export class OptionValidator<Options> {
  readonly #known: ReadonlySet<string>
  readonly #elsewhere: ReadonlyMap<string, string>
  readonly #code: 'BAD_REQUEST' | 'BAD_CONFIG'
  readonly #guards: ReadonlyMap<string, string>
  readonly #mayBeEmpty: readonly string[]

  /**
   * `elsewhere` maps option names of other Sunwise APIs to the names used here. `guards` has the
   * options that may be left out, but must not be undefined or null, each with advice for its
   * error. `mayBeEmpty` has those whose empty value has a meaning, or an error of its own.
   */
  constructor(
    known: Readonly<Record<keyof Options, true>>,
    elsewhere: Readonly<Record<string, string>> = {},
    code: 'BAD_REQUEST' | 'BAD_CONFIG' = 'BAD_REQUEST',
    guards: Readonly<Record<string, string>> = {},
    mayBeEmpty: readonly string[] = [],
  ) {
    this.#mayBeEmpty = mayBeEmpty
    this.#known = new Set(Object.keys(known))
    this.#elsewhere = new Map(Object.entries(elsewhere))
    this.#code = code
    this.#guards = new Map(Object.entries(guards))
  }

  get names(): readonly string[] {
    return [...this.#known]
  }

  /**
   * Refuses options that are not an object, unknown options, a `signal` that is not an AbortSignal,
   * durations that are not numbers, empty values, and guards that are undefined. Ignores other
   * undefined options.
   *
   * @throws BAD_REQUEST or BAD_CONFIG, BAD_TIMEOUT, BAD_TTL
   */
  check(options: Options): void {
    if (typeof options !== 'object' || options === null) {
      throw new SunwiseError(this.#code, `The options are ${quote(String(options))}; expected an object`)
    }
    for (const name in options) {
      const value: unknown = options[name]
      if (value === undefined || value === null) this.#checkMissing(name, value)
      if (value === undefined) continue
      if (!this.#known.has(name)) this.#refuse(name)
      if (name === 'signal') checkSignal(value, this.#code)
      else if (name === 'timeoutMs') checkMs(name, value, this.#code === 'BAD_CONFIG' ? this.#code : 'BAD_TIMEOUT')
      else if ((name === 'ttlMs' && value !== null) || name === 'expiresAtMs') checkMs(name, value, 'BAD_TTL')
      else if (isEmpty(value) && !this.#mayBeEmpty.includes(name)) this.#refuseEmpty(name, value)
    }
  }

  #checkMissing(name: string, value: undefined | null): void {
    // `ifUnchanged: undefined` is a condition, so it must not pass if it is misspelled or misplaced.
    if (name.startsWith('if') && !this.#known.has(name)) this.#refuse(name)
    if (this.#guards.has(name) && this.#known.has(name)) this.#refuseEmpty(name, value)
  }

  #refuseEmpty(name: string, value: unknown): never {
    const advice = this.#guards.get(name) ?? 'give it a value, or leave it out'
    throw new SunwiseError(
      this.#code,
      `The option '${name}' is ${value === undefined || value === null ? value : 'empty'}; ${advice}`,
    )
  }

  #refuse(name: string): never {
    const here = this.#elsewhere.get(name)
    const advice =
      here === undefined || !this.#known.has(here) ? suggest(name, [...this.#known]) : `; use '${here}' instead`
    throw new SunwiseError(this.#code, `There is no option ${quote(name)}${advice}`)
  }
}
