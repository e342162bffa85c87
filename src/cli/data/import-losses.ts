/**
 * Counts all that an import reads correctly, but does not carry over as it was: a list of Redis is
 * skipped, a key of etcd loses its lease, and a record replaces an earlier one with the same key.
 * Any of these makes the import fail, unless it has --allow-loss.
 */

import { formatCount } from '../quantity.ts'
import type { ImportSource, SkipReason, SourceItem } from './import-source.ts'
import { SeenKeys } from './seen-keys.ts'

/** A server can invent any number of types. Those beyond this number of reasons count as `type other`. */
const reasonsMax = 64

export class ImportLosses {
  readonly #skipped: Map<SkipReason, number>
  readonly #changed = new Map<string, number>()
  #repeated = 0
  /** Records whose keys were not remembered, so that repeats among them are not counted. */
  #unchecked = 0
  readonly #mayRepeatKeys: boolean
  readonly #keys: SeenKeys | undefined

  constructor(source: Pick<ImportSource, 'importerOptions' | 'skipped' | 'mayRepeatKeys'>, keys = new SeenKeys()) {
    // The export of a key-value store has each key once, so it need not fail for its size alone.
    this.#mayRepeatKeys = source.mayRepeatKeys === true
    this.#skipped = new Map(source.skipped)
    // A scan of Redis may return a key twice, but that replaces nothing.
    this.#keys = source.importerOptions.isRestore ? undefined : keys
  }

  /** Counts the losses of an item. Returns what to print about a record that is the first with its loss. */
  add(item: SourceItem): string | undefined {
    if (item.kind === 'skipped') {
      const isListed = this.#skipped.has(item.reason) || this.#skipped.size < reasonsMax
      increment(this.#skipped, isListed ? item.reason : 'type other')
    }
    if (item.kind === 'done' && item.key !== undefined) this.#remember(item.key)
    if (item.kind !== 'record' && item.kind !== 'deletion') return undefined
    const firsts: string[] = []
    const losses = item.kind === 'record' ? item.losses : undefined
    for (const loss of losses ?? []) if (increment(this.#changed, loss) === 1) firsts.push(`loses its ${loss}`)
    const isRepeated = this.#remember(item.record.key)
    if (isRepeated && ++this.#repeated === 1) firsts.push('replaces an earlier record with the same key')
    return firsts.join(', and ') || undefined
  }

  /** Returns whether an earlier record had this key. */
  #remember(key: Uint8Array): boolean {
    const seen = this.#keys?.add(key)
    if (seen === 'unchecked' && this.#mayRepeatKeys) this.#unchecked++
    return seen === 'repeated'
  }

  /** Whether a skipped item is the first with its reason, once it was added. */
  isFirst(reason: SkipReason): boolean {
    return this.#skipped.get(reason) === 1
  }

  /** Returns the counts for the summary in JSON. */
  counts() {
    const [skipped, changed] = [Object.fromEntries(this.#skipped), Object.fromEntries(this.#changed)]
    return { skipped, changed, repeated: this.#repeated, unchecked: this.#unchecked }
  }

  /** Returns the counts for the summary in text. */
  describe(): string[] {
    const parts: [number, string][] = [
      [this.#repeated, 'with a repeated key'],
      [this.#unchecked, 'beyond the limit of the check for repeated keys'],
    ]
    for (const [loss, count] of [...this.#changed].sort()) parts.push([count, `without their ${loss}`])
    for (const [reason, count] of [...this.#skipped].sort()) parts.push([count, `skipped (${reason})`])
    return parts.filter(([count]) => count > 0).map(([count, what]) => `${formatCount(count)} ${what}`)
  }
}

function increment<Name>(counts: Map<Name, number>, name: Name): number {
  const count = (counts.get(name) ?? 0) + 1
  counts.set(name, count)
  return count
}
