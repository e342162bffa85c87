/** The address of a view is in the fragment, as in `#/keys?bucket=carts&key=ada`. */
import { Shared, useShared } from './shared.ts'

export type PageRoute = { readonly page: string; readonly params: Readonly<Record<string, string | undefined>> }

function currentRoute(): PageRoute {
  const [, page, query] = /^#?\/?([^?]*)(.*)$/.exec(location.hash)!
  return { page: page || 'overview', params: Object.fromEntries(new URLSearchParams(query)) }
}

const route = new Shared(currentRoute())
addEventListener('hashchange', () => route.set(currentRoute()))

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
