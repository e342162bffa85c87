/** Changes the text of a module as it loads, for deliberate bugs that inject.ts cannot reach. */
import assert from 'node:assert/strict'
import { registerHooks } from 'node:module'

export type Patch = {
  /** The module's path from the root of the repository. */
  readonly file: string
  /** Code that occurs exactly once in the file, apart from white space. Include no comments. */
  readonly find: string
  /** The code to run instead. `$&` stands for the code that was found. */
  readonly replace: string
}

export function urlOf({ file }: Patch): URL {
  return new URL(`../../${file}`, import.meta.url)
}

/** Returns the patched source. Throws unless the patch matches exactly once. */
export function applyPatch(source: string, { file, find, replace }: Patch): string {
  const tokens = find.match(/\w+|\S/g)!.map((token) => (/\w/.test(token) ? `\\b${token}\\b` : `\\${token}`))
  const pattern = new RegExp(tokens.join('\\s*'), 'g')
  const matches = source.match(pattern)?.length ?? 0
  assert.ok(matches === 1, `${file} must contain "${find}" once, not ${matches} times`)
  return source.replace(pattern, replace)
}

/** Patches the module whenever this thread loads it from now on, also with a query in its URL. */
export function patchOnLoad(patch: Patch): void {
  const { href } = urlOf(patch)
  registerHooks({
    load(url, context, next) {
      const loaded = next(url, context)
      return url.split('?')[0] === href ? { ...loaded, source: applyPatch(String(loaded.source), patch) } : loaded
    },
  })
}
