import { Failed } from '../components/states.tsx'
import { resumeSession, session } from '../state/session.ts'
import { useShared } from '../state/shared.ts'
import { Login } from './login.tsx'
import { Shell } from './shell.tsx'

export function App() {
  const current = useShared(session)
  switch (current.state) {
    case 'checking':
      return null
    case 'failed':
      return (
        <main class="centered">
          <Failed error={current.error} onRetry={resumeSession} />
        </main>
      )
    case 'loggedOut':
      return <Login reason={current.reason} />
    case 'loggedIn':
      return <Shell user={current.user} />
  }
}
