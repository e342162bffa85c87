/**
 * The sequential specification of a strong bucket: what a call may return if calls run one after
 * another. It imports nothing from the product, so that the two cannot share a mistake.
 */

/** On the clock of the history: a value is live before `earliest`, and gone after `latest`. */
export type Expiry = { readonly earliest: number; readonly latest: number }

/**
 * One operation on one key. Without `expiry`, a put or touch makes the value permanent. An
 * increment uses its `expiry` only if it creates the key.
 */
export type Operation = {
  readonly key: string
  readonly ifMatch?: readonly string[] | '*' | undefined
  readonly ifNoneMatch?: '*' | undefined
} & (
  | { readonly op: 'get' | 'check' | 'delete' }
  | { readonly op: 'put'; readonly value: string; readonly expiry?: Expiry | undefined }
  | { readonly op: 'touch'; readonly expiry?: Expiry | undefined }
  | { readonly op: 'increment'; readonly by: number; readonly expiry?: Expiry | undefined }
)

/** What the client learned from one operation. A missing field is not checked. */
export type Result = {
  /** The key's value after the operation. Null: it has none. */
  readonly value?: string | null | undefined
  /** Hexadecimal digits of one length, so that their order as text is their order as numbers. */
  readonly etag?: string | undefined
  readonly existed?: boolean | undefined
}

export type Outcome =
  | { readonly kind: 'ok'; readonly results: readonly Result[] }
  /**
   * The condition of this operation failed, or it could not increment. Nothing was written.
   * `etag` is that of the key's value, or null if it has none.
   */
  | { readonly kind: 'refused'; readonly operation: number; readonly etag?: string | null | undefined }
  /** The store said that the call was not applied. So it must never take effect. */
  | { readonly kind: 'failed' }
  /** The call takes effect once or never, at any time after its start. */
  | { readonly kind: 'unknown' }

/**
 * A request or a transaction. All attempts of a repeated write are one call, from the start of the
 * first to the first definite response.
 */
export type Call = {
  readonly operations: readonly Operation[]
  readonly outcome: Outcome
  /** All calls use one clock. A call precedes another if it ended strictly before that started. */
  readonly startedAt: number
  readonly endedAt: number
  /** Shown in reports. */
  readonly label?: string | undefined
}

type Cell = {
  readonly value: string | null
  /** The highest ETag that anyone has seen for the key. It outlives deletes and expiry. */
  readonly etag: string
  /** False if the value has a higher ETag than `etag`, which nobody has seen yet. */
  readonly isSeen: boolean
  readonly expiry: Expiry | undefined
}

/** The keys that were ever written. */
export type State = Readonly<Record<string, Cell>>

const absent = (etag: string): Cell => ({ value: null, etag, isSeen: false, expiry: undefined })
const neverWritten = absent('')

export const isWrite = ({ op }: Operation): boolean => op !== 'get' && op !== 'check'

/**
 * Returns every state that `call` can leave if it takes effect in `state`, no later than `until`.
 * There is none if its outcome is impossible there. A call that changes nothing returns `state`.
 */
export function apply(state: State, call: Call, until: number): State[] {
  let states = [state]
  for (const key of new Set(call.operations.map((operation) => operation.key))) {
    const { expiry, etag } = state[key] ?? neverWritten
    if (expiry === undefined || until < expiry.earliest) continue
    const expired = states.map((each) => ({ ...each, [key]: absent(etag) }))
    states = call.startedAt > expiry.latest ? expired : [...states, ...expired]
  }
  return states.flatMap((each) => run(each, call, 0, each))
}

/** `unwritten` is the state without the call's own writes, which a refusal leaves behind. */
function run(state: State, call: Call, index: number, unwritten: State): State[] {
  const { outcome } = call
  const operation = call.operations[index]
  if (operation === undefined) return [state]
  const { key } = operation
  const cell = state[key] ?? neverWritten
  const isOwn = cell !== (unwritten[key] ?? neverWritten)

  if (outcome.kind === 'refused' && outcome.operation === index) {
    // The ETag of a write that is rolled back means nothing.
    const seen = isOwn ? cell : see(cell, outcome.etag)
    if (seen === undefined || !canFail(seen, operation)) return []
    return [isOwn ? unwritten : withCell(unwritten, key, seen)]
  }
  const result = (outcome.kind === 'ok' ? outcome.results[index] : undefined) ?? {}
  return passing(cell, operation).flatMap((before) => {
    const after = change(before, operation, result)
    if (after === undefined) return []
    if (result.existed !== undefined && result.existed !== (before.value !== null)) return []
    if (result.value !== undefined && result.value !== after.value) return []
    const known = isOwn ? unwritten : withCell(unwritten, key, isWrite(operation) ? before : after)
    return run(withCell(state, key, after), call, index + 1, known)
  })
}

function withCell(state: State, key: string, cell: Cell): State {
  return cell === (state[key] ?? neverWritten) ? state : { ...state, [key]: cell }
}

/** Returns the cell once its value was seen with `etag`, or undefined if it cannot have that one. */
function see(cell: Cell, etag: string | null | undefined): Cell | undefined {
  if (etag === undefined) return cell
  if (etag === null || cell.value === null) return etag === cell.value ? cell : undefined
  if (cell.isSeen) return etag === cell.etag ? cell : undefined
  // ETags grow from zero, so not even the first value of a key has that one.
  return etag > (cell.etag || '0'.repeat(etag.length)) ? { ...cell, etag, isSeen: true } : undefined
}

/** Returns the cell once for each way in which it meets the condition. */
function passing(cell: Cell, { ifMatch, ifNoneMatch }: Operation): Cell[] {
  if (ifNoneMatch !== undefined && cell.value !== null) return []
  if (ifMatch === undefined) return [cell]
  if (ifMatch === '*') return cell.value === null ? [] : [cell]
  return ifMatch.flatMap((etag) => see(cell, etag) ?? [])
}

function canFail(cell: Cell, operation: Operation): boolean {
  const { ifMatch, ifNoneMatch } = operation
  if (cell.value === null) return ifMatch !== undefined
  if (ifNoneMatch !== undefined) return true
  if (ifMatch !== undefined && ifMatch !== '*' && !(cell.isSeen && ifMatch.includes(cell.etag))) return true
  return operation.op === 'increment' && sum(cell.value, operation.by) === undefined
}

function sum(value: string, by: number): string | undefined {
  const total = Number(value) + by
  return /^-?\d+$/.test(value) && Number.isSafeInteger(total) ? String(total) : undefined
}

function change(cell: Cell, operation: Operation, { etag }: Result): Cell | undefined {
  const write = (value: string | null, expiry: Expiry | undefined): Cell | undefined => {
    if (etag !== undefined && etag <= cell.etag) return undefined
    return { value, expiry, etag: etag ?? cell.etag, isSeen: etag !== undefined && value !== null }
  }
  switch (operation.op) {
    case 'get':
    case 'check':
      return see(cell, etag)
    case 'put':
      return write(operation.value, operation.expiry)
    case 'delete':
      return cell.value === null && etag === undefined ? cell : write(null, undefined)
    case 'touch':
      return cell.value === null ? see(cell, etag) : write(cell.value, operation.expiry)
    case 'increment': {
      const total = sum(cell.value ?? '0', operation.by)
      return total === undefined ? undefined : write(total, cell.value === null ? operation.expiry : cell.expiry)
    }
  }
}
