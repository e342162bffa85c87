import type { ComponentChildren } from 'preact'
import { useModal } from '../components/dialog.tsx'
import { Failed } from '../components/states.tsx'
import { resumeSession, session } from '../state/session.ts'
import { useShared } from '../state/shared.ts'
import { Login } from './login.tsx'
import { Shell } from './shell.tsx'

export function App() {
  const current = useShared(session)
  if (current.state === 'checking') return null
  if (current.state === 'failed') {
    return (
      <main class="centered">
        <Failed error={current.error} onRetry={resumeSession} />
      </main>
    )
  }
  const { user } = current
  const login = current.state === 'loggedOut' && <Login reason={current.reason} />
  if (user === undefined) return login
  return (
    <>
      <Shell key={user.name} user={user} />
      {login && <Cover>{login}</Cover>}
    </>
  )
}

/** Hides the page, which keeps its draft. */
function Cover({ children }: { children: ComponentChildren }) {
  return (
    <dialog {...useModal()} class="cover" aria-label="Log in">
      {children}
    </dialog>
  )
}
