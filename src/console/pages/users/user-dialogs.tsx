/** Dialogs that change users and tokens. Each says what the change allows or ends before it is made. */
import { useState } from 'preact/hooks'
import { ConnectionLimits } from '../../../config.ts'
import { isUserName, type Role, roles, userNameRule } from '../../../model/names.ts'
import { sendJson } from '../../api.ts'
import { Button } from '../../components/button.tsx'
import { Dialog } from '../../components/dialog.tsx'
import { Field, TextField } from '../../components/field.tsx'
import { ErrorNotice, Notice } from '../../components/notice.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { plural } from '../../format.ts'
import { useAction, useLoad } from '../../state/requests.ts'
import { basicAuthorization, currentUser, logIn, may, resumeSession } from '../../state/session.ts'
import { toast } from '../../state/toasts.ts'
import { listBuckets } from '../buckets/bucket-api.ts'

export type UserJson = { readonly name: string; readonly role: Role; readonly buckets: readonly string[] | null }
export type TokenJson = {
  readonly id: string
  readonly user: string
  readonly description: string | null
  readonly createdAtMs: number
}

/** Makes a change, and confirms it. Members that are down still accept the old credentials. */
async function change<Result>(done: string, ...request: Parameters<typeof sendJson>): Promise<Result> {
  const result = await sendJson<Result & { unconfirmed: string[] }>(...request)
  const late = result.unconfirmed.join(', ')
  if (late === '') toast(done)
  else toast(`${done} The old users and tokens stay valid on ${late} until the change arrives there.`, 'warning')
  return result
}

const pathOf = (name: string): string => `/v1/users/${encodeURIComponent(name)}`
const isSelf = (name: string): boolean => name === currentUser()?.name

/** Returns what a user may do, as the end of a sentence that begins with "may". */
export function rightsOf({ role, buckets }: Omit<UserJson, 'name'>): string {
  const scope = buckets === null ? 'all buckets' : buckets.join(', ') || 'no bucket'
  return {
    monitor: 'see the status and the metrics, but no keys',
    read: `read the keys of ${scope}`,
    write: `read, write and delete the keys of ${scope}`,
    admin:
      buckets === null ? 'do everything, also change members and users' : `change and delete ${scope}, with all keys`,
  }[role]
}

function PasswordField({ label, onInput }: { label: string; onInput(password: string): void }) {
  return (
    <TextField
      label={label}
      hint={`At least ${ConnectionLimits.passwordCharactersMin} characters.`}
      required
      type="password"
      autocomplete="new-password"
      minLength={ConnectionLimits.passwordCharactersMin}
      onText={onInput}
    />
  )
}

/** Asks for the user's own password, which all but admins need to create further credentials. */
function useOwnPassword() {
  const [password, setPassword] = useState('')
  if (may('admin')) return { authorization: undefined, field: null }
  const field = (
    <TextField
      label="Your current password"
      required
      type="password"
      autocomplete="current-password"
      onText={setPassword}
    />
  )
  return { authorization: basicAuthorization(currentUser()?.name ?? '', password), field }
}

export function UserDialog({ before, onChanged, onClose }: DialogProps & { before?: UserJson }) {
  const [user, setUser] = useState<UserJson>(before ?? { name: '', role: 'read', buckets: null })
  const [password, setPassword] = useState<string>()
  const { name, role, buckets } = user
  const existing = useLoad(listBuckets, []).value?.map((bucket) => bucket.name) ?? []
  const save = async (): Promise<void> => {
    if (!isUserName(name)) throw new Error(`The name of a user is ${userNameRule}`)
    await change(`The user ${name} is ${before ? 'changed' : 'created'}.`, 'PUT', pathOf(name), {
      role,
      buckets,
      password,
      ...(!before && { replace: false }),
    })
    onClose()
    if (isSelf(name)) resumeSession()
    onChanged()
  }
  const toggle = (bucket: string): void =>
    setUser({
      ...user,
      buckets: buckets!.includes(bucket) ? buckets!.filter((other) => other !== bucket) : [...buckets!, bucket].sort(),
    })
  const isChanged = JSON.stringify(user) !== JSON.stringify(before)
  return (
    <Dialog
      title={before ? `Edit the user ${name}` : 'New user'}
      submitLabel={before ? 'Save changes' : 'Create user'}
      canSubmit={name !== '' && buckets?.length !== 0 && isChanged}
      onSubmit={save}
      onClose={onClose}
    >
      {!before && (
        <>
          <TextField
            label="Name"
            value={name}
            autocomplete="off"
            autocapitalize="off"
            onText={(name) => setUser({ ...user, name })}
          />
          <PasswordField label="Password" onInput={setPassword} />
        </>
      )}
      <div class="fields">
        <Field label="Role">
          <select
            value={role}
            onChange={({ currentTarget }) => setUser({ ...user, role: currentTarget.value as Role })}
          >
            {roles.map((each) => (
              <option key={each}>{each}</option>
            ))}
          </select>
        </Field>
        <Field label="Applies to">
          <select
            value={buckets ? 'some' : 'all'}
            onChange={({ currentTarget }) => setUser({ ...user, buckets: currentTarget.value === 'all' ? null : [] })}
          >
            <option value="all">All buckets</option>
            <option value="some">Some buckets</option>
          </select>
        </Field>
      </div>
      {buckets && (
        <fieldset class="checks" aria-label="Buckets">
          {[...new Set([...existing, ...(before?.buckets ?? [])])].map((bucket) => (
            <label key={bucket} class="check">
              <input type="checkbox" checked={buckets.includes(bucket)} onChange={() => toggle(bucket)} />
              {bucket}
            </label>
          ))}
        </fieldset>
      )}
      <p class="outcome" aria-live="polite">
        {before && rightsOf(before) !== rightsOf(user) && <del>May {rightsOf(before)}.</del>}
        May {rightsOf(user)}. Its tokens may do the same.
      </p>
      {before && isSelf(name) && isChanged && (
        <Notice tone="warning">This is your own user. Only another admin can give you these rights back.</Notice>
      )}
    </Dialog>
  )
}

export function PasswordDialog({ name, onClose }: DialogProps & { name: string }) {
  const [password, setPassword] = useState('')
  const own = useOwnPassword()
  const save = async (): Promise<void> => {
    const wasSelf = isSelf(name)
    await change(
      `The password of ${name} is changed.`,
      'PUT',
      `${pathOf(name)}/password`,
      { password },
      own.authorization,
    )
    if (wasSelf) await logIn(basicAuthorization(name, password))
    onClose()
  }
  return (
    <Dialog title={`Set the password of ${name}`} submitLabel="Set password" onSubmit={save} onClose={onClose}>
      {own.field}
      <PasswordField label="New password" onInput={setPassword} />
      <p class="outcome">
        Clients with the old password are refused from then on, and sessions end. Tokens stay valid.
      </p>
    </Dialog>
  )
}

export function RemoveUserDialog({ name, tokens, onChanged, onClose }: DialogProps & { name: string; tokens: number }) {
  const remove = async (): Promise<void> => {
    await change(`The user ${name} is removed.`, 'DELETE', pathOf(name))
    onClose()
    onChanged()
  }
  return (
    <Dialog
      isDangerous
      title={`Remove the user ${name}?`}
      submitLabel="Remove user"
      onSubmit={remove}
      onClose={onClose}
    >
      <p>
        Clients that log in as {name} are refused from then on.
        {tokens > 0 && ` This also revokes its ${plural(tokens, 'token')}.`} No keys are deleted.
      </p>
      {isSelf(name) && <Notice tone="warning">This is your own user. You will be logged out.</Notice>}
    </Dialog>
  )
}

/** The secret exists only in the state of this dialog. */
export function TokenDialog({ users, onChanged, onClose }: DialogProps & { users: readonly UserJson[] }) {
  const [user, setUser] = useState(currentUser()!.name)
  const [description, setDescription] = useState('')
  const [secret, setSecret] = useState<string>()
  const own = useOwnPassword()
  const create = async (): Promise<void> => {
    const body = { user, description: description || undefined }
    const created = await change<{ token: string }>(
      'The token is created.',
      'POST',
      '/v1/tokens',
      body,
      own.authorization,
    )
    setSecret(created.token)
    onChanged()
  }
  if (secret !== undefined) return <SecretDialog user={user} secret={secret} onClose={onClose} />
  return (
    <Dialog title="New token" submitLabel="Create token" onSubmit={create} onClose={onClose}>
      <TextField label="Description" hint="What the token is for." value={description} onText={setDescription} />
      <Field label="User">
        <select value={user} onChange={({ currentTarget }) => setUser(currentTarget.value)}>
          {users.map(({ name }) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </Field>
      {own.field}
      <p class="outcome">Until it is revoked, the token may {rightsOf(users.find(({ name }) => name === user)!)}.</p>
    </Dialog>
  )
}

function SecretDialog({ user, secret, onClose }: { user: string; secret: string; onClose(): void }) {
  const [isCopied, setCopied] = useState(false)
  const copy = useAction(() => navigator.clipboard.writeText(secret).then(() => setCopied(true)))
  return (
    <Dialog title={`The new token of ${user}`} onClose={onClose}>
      <textarea
        readOnly
        class="mono secret"
        aria-label="Token"
        value={secret}
        onFocus={({ currentTarget }) => currentTarget.select()}
      />
      {/* Browsers offer the clipboard only over HTTPS and on localhost. */}
      {isSecureContext && (
        <Button icon={isCopied ? 'check' : 'copy'} onClick={copy.run}>
          {isCopied ? 'Copied' : 'Copy'}
        </Button>
      )}
      <ErrorNotice error={copy.error} />
      <Notice tone="warning" title="Copy it now">
        It is shown only this once. The store keeps just a hash of it.
      </Notice>
    </Dialog>
  )
}

export function RevokeDialog({ token, onChanged, onClose }: DialogProps & { token: TokenJson }) {
  const revoke = async (): Promise<void> => {
    await change('The token is revoked.', 'DELETE', `/v1/tokens/${token.id}`)
    onClose()
    onChanged()
  }
  return (
    <Dialog
      isDangerous
      title={`Revoke this token of ${token.user}?`}
      submitLabel="Revoke token"
      onSubmit={revoke}
      onClose={onClose}
    >
      <p class="outcome">{token.description ?? token.id}</p>
      <p>Clients that use it are refused from then on. This cannot be undone.</p>
    </Dialog>
  )
}
