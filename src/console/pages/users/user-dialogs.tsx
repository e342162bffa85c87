/** Dialogs that change users. Each says what the change allows or ends before it is made. */
import { useState } from 'preact/hooks'
import type { UserJson } from '../../../cluster/metadata-documents.ts'
import { ClusterLimits, ConnectionLimits } from '../../../config.ts'
import { isUserName, type Role, roles, userNameRule } from '../../../model/names.ts'
import { ifNew, type Send, useSeen } from '../../components/conditions.ts'
import { Dialog } from '../../components/dialog.tsx'
import { Field, TextField } from '../../components/field.tsx'
import { Notice } from '../../components/notice.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { useLoad } from '../../state/requests.ts'
import { basicAuthorization, currentUser, logInAfter, resumeSession } from '../../state/session.ts'
import { listBuckets } from '../buckets/bucket-api.ts'
import { useOwnPassword } from './own-password.tsx'
import { besideField, change, rightsOf, userKind } from './user-api.ts'

const newUser: UserJson = { name: '', etag: '', role: 'read', buckets: null }

const pathOf = (name: string): string => `/v1/users/${encodeURIComponent(name)}`
const isSelf = (name: string): boolean => name === currentUser()?.name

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

export function UserDialog({ before, onChanged, onClose }: DialogProps & { before?: UserJson }) {
  const { seen, ifSeen } = useSeen(userKind, before ?? newUser)
  // The user's inputs are kept apart, so that they outlast a change of `seen`.
  const [edits, setEdits] = useState<Partial<UserJson>>({})
  const [password, setPassword] = useState<string>()
  const user = { ...seen, ...edits }
  const { name, role, buckets } = user
  const edit = (more: Partial<UserJson>): void => setEdits({ ...edits, ...more })
  const existing = useLoad(listBuckets, []).value?.map((bucket) => bucket.name) ?? []
  const save = async (): Promise<void> => {
    const done = `The user ${name} is ${before ? 'changed' : 'created'}.`
    const put: Send<void> = (condition) => change(done, 'PUT', pathOf(name), { role, buckets, password }, condition)
    await (before ? ifSeen(put) : ifNew('user', put).catch(besideField('Password', 'BAD_USER')))
    onClose()
    if (isSelf(name)) resumeSession()
    onChanged()
  }
  const toggle = (bucket: string): void =>
    edit({
      buckets: buckets!.includes(bucket) ? buckets!.filter((other) => other !== bucket) : [...buckets!, bucket].sort(),
    })
  const isChanged = JSON.stringify(user) !== JSON.stringify(seen)
  const bucketsProblem =
    buckets &&
    (buckets.length === 0
      ? 'Tick at least one bucket'
      : buckets.length > ClusterLimits.userBucketsMax && `Tick at most ${ClusterLimits.userBucketsMax} buckets`)
  return (
    <Dialog
      title={before ? `Edit the user ${name}` : 'New user'}
      submitLabel={before ? 'Save changes' : 'Create user'}
      canSubmit={!before || isChanged}
      onSubmit={save}
      onClose={onClose}
    >
      {!before && (
        <>
          <TextField
            label="Name"
            required
            value={name}
            problem={name !== '' && !isUserName(name) && `A name has ${userNameRule}`}
            autocomplete="off"
            autocapitalize="off"
            onText={(name) => edit({ name })}
          />
          <PasswordField label="Password" onInput={setPassword} />
        </>
      )}
      <div class="fields">
        <Field label="Role">
          <select value={role} onChange={({ currentTarget }) => edit({ role: currentTarget.value as Role })}>
            {roles.map((each) => (
              <option key={each}>{each}</option>
            ))}
          </select>
        </Field>
        <Field label="Applies to" problem={bucketsProblem ?? undefined}>
          <select
            value={buckets ? 'some' : 'all'}
            onChange={({ currentTarget }) => edit({ buckets: currentTarget.value === 'all' ? null : [] })}
          >
            <option value="all">All buckets</option>
            <option value="some">Some buckets</option>
          </select>
        </Field>
      </div>
      {buckets && (
        <fieldset class="checks" aria-label="Buckets">
          {[...new Set([...existing, ...(seen.buckets ?? []), ...buckets])].map((bucket) => (
            <label key={bucket} class="check">
              <input type="checkbox" checked={buckets.includes(bucket)} onChange={() => toggle(bucket)} />
              {bucket}
            </label>
          ))}
        </fieldset>
      )}
      <p class="outcome" aria-live="polite">
        {before && rightsOf(seen) !== rightsOf(user) && <del>May {rightsOf(seen)}.</del>}
        May {rightsOf(user)}. Its tokens may do the same.
      </p>
      {before && isSelf(name) && isChanged && (
        <Notice tone="warning">This is your own user. Only another admin can give you these rights back.</Notice>
      )}
    </Dialog>
  )
}

export function PasswordDialog({ user, onChanged, onClose }: DialogProps & { user: UserJson }) {
  const { name } = user
  const { ifSeen } = useSeen(userKind, user)
  const [password, setPassword] = useState('')
  const own = useOwnPassword()
  const save = async (): Promise<void> => {
    const done = `The password of ${name} is changed.`
    const set = () =>
      ifSeen((condition) => own.change(done, 'PUT', `${pathOf(name)}/password`, { password }, condition)).catch(
        besideField('New password', 'BAD_USER'),
      )
    await (isSelf(name) ? logInAfter(set, basicAuthorization(name, password)) : set())
    onClose()
    onChanged()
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

export function RemoveUserDialog({ user, onChanged, onClose }: DialogProps & { user: UserJson }) {
  const { name } = user
  const { ifSeen } = useSeen(userKind, user)
  const remove = async (): Promise<void> => {
    await ifSeen((condition) => change(`The user ${name} is removed.`, 'DELETE', pathOf(name), undefined, condition))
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
        Clients that log in as {name} are refused from then on, and all its tokens are revoked. No keys are deleted.
      </p>
      {isSelf(name) && <Notice tone="warning">This is your own user. You will be logged out.</Notice>}
    </Dialog>
  )
}
