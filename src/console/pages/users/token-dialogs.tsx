/** Dialogs that create and revoke tokens. */
import { useState } from 'preact/hooks'
import type { TokenJson, UserJson } from '../../../cluster/metadata-documents.ts'
import { ClusterLimits } from '../../../config.ts'
import { ApiError } from '../../api.ts'
import { Button } from '../../components/button.tsx'
import { useSeen } from '../../components/conditions.ts'
import { Dialog } from '../../components/dialog.tsx'
import { Field, TextField } from '../../components/field.tsx'
import { ErrorNotice, Notice } from '../../components/notice.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { useAction } from '../../state/requests.ts'
import { currentUser } from '../../state/session.ts'
import { Shared, useShared } from '../../state/shared.ts'
import { useOwnPassword } from './own-password.tsx'
import { change, rightsOf, userKind } from './user-api.ts'

type NewToken = { readonly user: string; readonly token: string }

/** The secrets that are not closed yet, each with the user who has asked for it. They are kept nowhere else. */
const newTokens = new Shared<readonly (NewToken & { readonly creator: string | undefined })[]>([])

/** Shows each new secret. It is part of the frame, because the user may have left the dialog or the page when one arrives. */
export function NewTokens() {
  const all = useShared(newTokens)
  const first = all.find(({ creator }) => creator === currentUser()?.name)
  if (first === undefined) return null
  const others = all.filter((each) => each !== first)
  return <SecretDialog key={first.token} user={first.user} secret={first.token} onClose={() => newTokens.set(others)} />
}

function descriptionProblem(text: string): string | undefined {
  const excess = new TextEncoder().encode(text).length - ClusterLimits.tokenDescriptionBytesMax
  if (excess > 0) return `Shorten it to ${ClusterLimits.tokenDescriptionBytesMax} bytes`
  return /\p{Cc}/u.test(text) ? 'Remove tabs and other control characters' : undefined
}

export function TokenDialog({ users, onChanged, onClose }: DialogProps & { users: readonly UserJson[] }) {
  const userNamed = (wanted: string | undefined): UserJson => users.find(({ name }) => name === wanted) ?? users[0]!
  const { seen, see, ifSeen } = useSeen(userKind, userNamed(currentUser()?.name))
  const [description, setDescription] = useState('')
  const own = useOwnPassword()
  const create = async (): Promise<void> => {
    const creator = currentUser()?.name
    const body = { user: seen.name, description: description || undefined }
    const created = await ifSeen((condition) =>
      own.change<NewToken>('The token is created.', 'POST', '/v1/tokens', body, condition),
    )
    onClose()
    onChanged()
    newTokens.set([...newTokens.value, { ...created, creator }])
  }
  return (
    <Dialog title="New token" submitLabel="Create token" onSubmit={create} onClose={onClose}>
      <TextField
        label="Description"
        hint="What the token is for."
        value={description}
        problem={descriptionProblem(description)}
        onText={setDescription}
      />
      <Field label="User">
        <select value={seen.name} onChange={({ currentTarget }) => see(userNamed(currentTarget.value))}>
          {users.map(({ name }) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      </Field>
      {own.field}
      <p class="outcome">Until it is revoked, the token may {rightsOf(seen)}.</p>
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

/** A token never changes, and its id is never used again. So the request needs no condition. */
export function RevokeDialog({ token, onChanged, onClose }: DialogProps & { token: TokenJson }) {
  const revoke = async (): Promise<void> => {
    await change('The token is revoked.', 'DELETE', `/v1/tokens/${token.id}`).catch((error: unknown) => {
      const isGone = error instanceof ApiError && error.code === 'TOKEN_NOT_FOUND'
      throw isGone ? new Error('This token is revoked already') : error
    })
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
