/** An admin of all buckets manages all users and tokens here. Other users see only their own. */

import type { TokenJson, UserJson } from '../../../cluster/metadata-documents.ts'
import { getJson } from '../../api.ts'
import { Badge } from '../../components/badge.tsx'
import { Button } from '../../components/button.tsx'
import { Card, Page } from '../../components/page.tsx'
import { Empty, Loaded } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { type OpenDialog, useDialog } from '../../components/use-dialog.ts'
import { formatDateTime } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { currentUser, may } from '../../state/session.ts'
import { RevokeDialog, TokenDialog } from './token-dialogs.tsx'
import { listUsers, rightsOf } from './user-api.ts'
import { PasswordDialog, RemoveUserDialog, UserDialog } from './user-dialogs.tsx'

type Accounts = { readonly users: readonly UserJson[]; readonly tokens: readonly TokenJson[] }
type Props = Accounts & { open(dialog: OpenDialog): void }

async function loadAccounts(signal: AbortSignal): Promise<Accounts> {
  const [users, { tokens }] = await Promise.all([listUsers(signal), getJson<Accounts>('/v1/tokens', { signal })])
  return { users, tokens }
}

export function UsersPage() {
  const accounts = useLoad(loadAccounts, [may('admin')], { isLive: true })
  const [dialog, open] = useDialog(accounts.reload)
  const users = accounts.value?.users ?? []
  const create = may('admin') && users.length > 0 && (
    <Button kind="primary" icon="plus" onClick={() => open((props) => <UserDialog {...props} />)}>
      New user
    </Button>
  )
  const description = may('admin') ? 'Who may use the store, and their tokens.' : 'Your user and your tokens.'
  return (
    <Page title="Users" description={description} actions={create}>
      <Loaded load={accounts}>
        {(loaded) =>
          users.length === 0 ? (
            <Card>
              <Empty icon="lock" title="This store has no users, so every client may do everything">
                The first admin cannot be created over HTTP. On a node, run{' '}
                <code>sunwise user add NAME --role admin --data-dir DIR</code>.
              </Empty>
            </Card>
          ) : (
            <>
              <Users {...loaded} open={open} />
              <Tokens {...loaded} open={open} />
            </>
          )
        }
      </Loaded>
      {dialog}
    </Page>
  )
}

function Users({ users, tokens, open }: Props) {
  const tokensOf = (name: string): number => tokens.filter(({ user }) => user === name).length
  const actions = (user: UserJson, { name } = user) => (
    <div class="row">
      <Button
        isSmall
        label={`Set password of ${name}`}
        onClick={() => open((props) => <PasswordDialog {...props} user={user} />)}
      >
        Set password
      </Button>
      {may('admin') && (
        <>
          <Button
            isSmall
            icon="edit"
            label={`Edit ${name}`}
            onClick={() => open((props) => <UserDialog {...props} before={user} />)}
          />
          <Button
            isSmall
            icon="trash"
            label={`Remove ${name}`}
            onClick={() => open((props) => <RemoveUserDialog {...props} user={user} />)}
          />
        </>
      )}
    </div>
  )
  const columns: readonly Column<UserJson>[] = [
    {
      title: 'User',
      cell: ({ name }) => (
        <>
          <strong>{name}</strong> {name === currentUser()?.name && <span class="muted">(you)</span>}
        </>
      ),
    },
    { title: 'Role', cell: ({ role }) => <Badge>{role}</Badge> },
    { title: 'May', cell: rightsOf },
    { title: 'Tokens', isRight: true, cell: ({ name }) => tokensOf(name) },
    { title: '', isRight: true, cell: (user) => actions(user) },
  ]
  return (
    <Card isFlush>
      <Table label="Users" columns={columns} rows={users} keyOf={({ name }) => name} />
    </Card>
  )
}

function Tokens({ users, tokens, open }: Props) {
  const columns: readonly Column<TokenJson>[] = [
    {
      title: 'Description',
      cell: ({ description }) => (description ? <strong>{description}</strong> : <span class="muted">none</span>),
    },
    { title: 'User', cell: ({ user }) => user },
    { title: 'Id', cell: ({ id }) => <code>{id}</code> },
    { title: 'Created', cell: ({ createdAtMs }) => formatDateTime(createdAtMs) },
    {
      title: '',
      isRight: true,
      cell: (token) => (
        <Button
          isSmall
          label={`Revoke ${token.description ?? token.id}`}
          onClick={() => open((props) => <RevokeDialog {...props} token={token} />)}
        >
          Revoke
        </Button>
      ),
    },
  ]
  const create = (
    <Button isSmall icon="plus" onClick={() => open((props) => <TokenDialog {...props} users={users} />)}>
      New token
    </Button>
  )
  const empty = <Empty icon="key" title="No tokens" />
  return (
    <Card
      isFlush
      title="Tokens"
      description="Programs log in with a token. It has the role of its user."
      actions={create}
    >
      <Table label="Tokens" columns={columns} rows={tokens} keyOf={({ id }) => id} empty={empty} />
    </Card>
  )
}
