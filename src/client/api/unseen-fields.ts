/**
 * Keeps the fields that a schema hides from the function of an update. For example, the stored
 * value is `{ name, plan }`, and an older instance of the application has a schema without `plan`.
 * Its function gets `{ name }`, so its result says nothing about `plan`.
 *
 * All values here are parsed JSON: `stored` is the old value, `seen` is the schema's output for it,
 * and `next` is the schema's output for the result of the function.
 */
import { isContainer } from './numbers/exact-json.ts'

type Container = Record<string, unknown>

export const isSameJson = (a: unknown, b: unknown): boolean => JSON.stringify(a) === JSON.stringify(b)

function hasUnseen(stored: unknown, seen: unknown): boolean {
  if (!isContainer(stored) || !isContainer(seen)) return false
  return Object.keys(stored).some((name) => !Object.hasOwn(seen, name) || hasUnseen(stored[name], seen[name]))
}

/**
 * Copies the unseen fields into `kept`, which starts as a copy of `next` and collects the fields of
 * all siblings. Returns the path at which that is impossible, or undefined.
 */
export function keepUnseen(stored: unknown, seen: unknown, next: unknown, kept: unknown): string | undefined {
  // If the function has removed an object, its fields go with it.
  if (!hasUnseen(stored, seen) || !isContainer(next)) return undefined
  const arrays = [stored, seen, next].filter(Array.isArray).length
  if (arrays === 3) return keepElements(stored as [], seen as [], next as never, kept as []) ? undefined : '[]'
  if (arrays > 0) return ''
  const [shown, target] = [seen as Container, kept as Container]
  for (const [name, value] of Object.entries(stored as Container)) {
    if (Object.hasOwn(next, name)) {
      const path = keepUnseen(value, shown[name], next[name], target[name])
      if (path !== undefined) return `.${name}${path}`
    } else if (!Object.hasOwn(shown, name)) {
      if (Object.hasOwn(target, name) && !isSameJson(target[name], value)) return `.${name}`
      // An assignment would not store a field with the name `__proto__`.
      Object.defineProperty(target, name, { value, enumerable: true, configurable: true })
    }
  }
  return undefined
}

/** An element may have moved, so only its content identifies it. Returns false if a field may be lost. */
function keepElements(stored: unknown[], seen: unknown[], next: unknown[], kept: unknown[]): boolean {
  const places = Map.groupBy(next.keys(), (index) => JSON.stringify(next[index]))
  let isAnyMissing = false
  for (const [index, element] of stored.entries()) {
    if (index >= seen.length) return false
    const place = places.get(JSON.stringify(seen[index]))?.shift()
    if (!hasUnseen(element, seen[index])) continue
    if (place === undefined) isAnyMissing = true
    else if ([next[place], element].some((same) => isSameJson(kept[place], same))) kept[place] = element
    else return false
  }
  // A missing element was removed, unless one of the new elements is its changed form.
  return !isAnyMissing || places.values().every((left) => left.length === 0)
}
