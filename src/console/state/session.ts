/**
 * The user of the console. A login exchanges the password or token for a session, which expires.
 * The session is kept in the storage of the tab, to outlast a reload.
 */
import { type Role, roles } from '../../model/names.ts'
import { ApiError, getJson, sendJson, setCredentials } from '../api.ts'
import { hasDraft } from './drafts.ts'
import { Shared } from './shared.ts'

/** The response of `/v1/me`. A store without users is open, and its caller is an admin. */
export type SessionUser = {
  readonly name: string
  readonly role: Role
  readonly buckets: readonly string[] | null
  readonly isOpen: boolean
}

export type Session =
  | { readonly state: 'checking' }
  | { readonly state: 'failed'; readonly error: Error }
  /** `user` is set if its page has a draft, which waits for the next login. */
  | { readonly state: 'loggedOut'; readonly reason?: string | undefined; readonly user?: SessionUser | undefined }
  | { readonly state: 'loggedIn'; readonly user: SessionUser }

export const session = new Shared<Session>({ state: 'checking' })
const storageKey = 'sunwise.authorization'
let isRenewing = false

export function basicAuthorization(name: string, password: string): string {
  return `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${name}:${password}`)))}`
}

/**
 * Logs in with the value of an `Authorization` header, and does not keep it.
 * @throws ApiError
 */
export async function logIn(authorization: string): Promise<void> {
  const created = await sendJson<{ session: string }>('POST', '/v1/sessions', undefined, {
    Authorization: authorization,
  })
  await enter(`Bearer ${created.session}`)
}

/** Runs a change that ends the user's own session, and logs in again. Refusals in between are expected. */
export async function logInAfter(change: () => Promise<unknown>, authorization: string): Promise<void> {
  isRenewing = true
  try {
    await change()
    await logIn(authorization)
  } finally {
    isRenewing = false
  }
}

/** `authorization` has a session, or is empty for an open store. */
async function enter(authorization: string): Promise<void> {
  const user = await getJson<SessionUser>('/v1/me', { headers: authorization ? { Authorization: authorization } : {} })
  const reason = user.isOpen
    ? 'This store has users now.'
    : 'Your session has expired, or your password or token is no longer valid.'
  setCredentials({ authorization, onRefused: () => isRenewing || logOut(reason) })
  if (!user.isOpen) sessionStorage.setItem(storageKey, authorization)
  session.set({ state: 'loggedIn', user })
}

export function logOut(reason?: string): void {
  setCredentials(undefined)
  sessionStorage.removeItem(storageKey)
  session.set({ state: 'loggedOut', reason, user: hasDraft() ? currentUser() : undefined })
}

/** Continues the session of this tab, or tries without one. */
export function resumeSession(): void {
  enter(sessionStorage.getItem(storageKey) ?? '').catch((error) => {
    if (error instanceof ApiError && error.status === 401) logOut()
    else session.set({ state: 'failed', error })
  })
}

/** Returns the user. Pages are shown only while there is one. */
export function currentUser(): SessionUser | undefined {
  return 'user' in session.value ? session.value.user : undefined
}

/** Returns whether to offer an action, in a bucket or the whole store. The node decides (`Caller.may`). */
export function may(action: Role, bucket?: string): boolean {
  const user = currentUser()
  if (user === undefined || roles.indexOf(user.role) < roles.indexOf(action)) return false
  if (user.buckets === null) return true
  return bucket === undefined ? action === 'monitor' : user.buckets.includes(bucket)
}
