import { useState } from 'preact/hooks'
import { TextField } from '../../components/field.tsx'
import { basicAuthorization, currentUser, may } from '../../state/session.ts'
import { besideField, change } from './user-api.ts'

const label = 'Your current password'

/**
 * Asks for the user's own password, which all but admins need to create further credentials.
 * Returns the field, and a `change` that sends its password.
 */
export function useOwnPassword() {
  const [password, setPassword] = useState('')
  if (may('admin')) return { change, field: null }
  const Authorization = basicAuthorization(currentUser()?.name ?? '', password)
  const changeWithPassword: typeof change = <Result,>(
    ...[done, method, path, body, headers]: Parameters<typeof change>
  ) =>
    change<Result>(done, method, path, body, { ...headers, Authorization }).catch(
      besideField(label, 'UNAUTHENTICATED', 'This password is wrong'),
    )
  const field = (
    <TextField label={label} required type="password" autocomplete="current-password" onText={setPassword} />
  )
  return { change: changeWithPassword, field }
}
