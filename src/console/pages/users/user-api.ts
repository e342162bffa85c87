import type { UserJson, UsersChangedJson } from '../../../cluster/metadata-documents.ts'
import { ApiError, getJson, sendJson } from '../../api.ts'
import type { SubjectKind } from '../../components/conditions.ts'
import { FieldError } from '../../components/form.tsx'
import { may } from '../../state/session.ts'
import { toast } from '../../state/toasts.ts'

/** Makes a change, and confirms it. Members that are down still accept the old credentials. */
export async function change<Result>(done: string, ...request: Parameters<typeof sendJson>): Promise<Result> {
  const result = await sendJson<Result & UsersChangedJson>(...request)
  const late = result.unconfirmed.join(', ')
  if (late === '') toast(done)
  else toast(`${done} The old users and tokens stay valid on ${late} until the change arrives there.`, 'warning')
  return result
}

/** Returns all users to an admin. Another user gets only itself. */
export async function listUsers(signal?: AbortSignal): Promise<readonly UserJson[]> {
  if (!may('admin')) return [await getJson<UserJson>('/v1/me', { signal })]
  return (await getJson<{ users: UserJson[] }>('/v1/users', { signal })).users
}

/** Returns a handler that makes an error with this code one of the field `label`. */
export const besideField =
  (label: string, code: string, message?: string) =>
  (error: unknown): never => {
    throw error instanceof ApiError && error.code === code ? new FieldError(label, message ?? error.message) : error
  }

/** Returns what a user may do, as the end of a sentence that begins with "may". */
export function rightsOf({ role, buckets }: UserJson): string {
  const scope = buckets === null ? 'all buckets' : buckets.join(', ') || 'no bucket'
  return {
    monitor: 'see the status and the metrics, but no keys',
    read: `read the keys of ${scope}`,
    write: `read, write and delete the keys of ${scope}`,
    admin:
      buckets === null ? 'do everything, also change members and users' : `change and delete ${scope}, with all keys`,
  }[role]
}

export const userKind: SubjectKind<UserJson> = {
  noun: 'user',
  list: listUsers,
  describe: (user) => `may now ${rightsOf(user)}`,
}
