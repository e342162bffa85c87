/** The address of a view is in the fragment, as in `#/keys?bucket=carts&key=ada`. */
import { discardQuestion, hasDraft, mayDiscard } from './drafts.ts'
import { Shared, useShared } from './shared.ts'

export type PageRoute = { readonly page: string; readonly params: Readonly<Record<string, string | undefined>> }

function currentRoute(): PageRoute {
  const [, page, query] = /^#?\/?([^?]*)(.*)$/.exec(location.hash)!
  return { page: page || 'overview', params: Object.fromEntries(new URLSearchParams(query)) }
}

const route = new Shared(currentRoute())

/** Counts the drafts that the user has discarded to open a view. The page starts afresh after each. */
export const discards = new Shared(0)

let shownHref = location.href
addEventListener('hashchange', async () => {
  // The user has come back while the question was open.
  if (location.href === shownHref) return discardQuestion.set(undefined)
  if (hasDraft()) {
    // The browser has moved on already, also for its back button.
    if (!(await mayDiscard())) return history.pushState(null, '', shownHref)
    discards.set(discards.value + 1)
  }
  shownHref = location.href
  route.set(currentRoute())
})

export const useRoute = (): PageRoute => useShared(route)

/** Returns the `href` of a view. Undefined and empty parameters are left out. */
export function linkTo(page: string, params: PageRoute['params'] = {}): string {
  const query = new URLSearchParams(Object.entries(params).filter((entry): entry is [string, string] => !!entry[1]))
  return `#/${page}${query.size > 0 ? '?' : ''}${query}`
}

/** Opens a view. With `replace`, the back button skips the current one. */
export function navigate(href: string, { replace = false } = {}): void {
  if (replace) location.replace(href)
  else location.assign(href)
}
