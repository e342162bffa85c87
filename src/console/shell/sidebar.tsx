import { Button } from '../components/button.tsx'
import { Icon } from '../components/icon.tsx'
import { discarding } from '../state/drafts.ts'
import { linkTo } from '../state/router.ts'
import { logOut, type SessionUser } from '../state/session.ts'
import { useShared } from '../state/shared.ts'
import { theme, toggleTheme } from '../state/theme.ts'
import { Brand } from './brand.tsx'
import { HealthLink } from './health.tsx'
import { type ConsolePage, pages } from './pages.ts'

/** On a phone, the links move to the bottom of the screen, and the rest to the top. */
export function Sidebar({ user, current }: { user: SessionUser; current: ConsolePage | undefined }) {
  const isDark = useShared(theme) === 'dark'
  return (
    <header class="sidebar">
      <Brand />
      <nav aria-label="Pages">
        {pages
          .filter((page) => page.isOffered?.() !== false)
          .map((page) => (
            <a key={page.name} href={linkTo(page.name)} aria-current={page === current ? 'page' : undefined}>
              <Icon name={page.icon} />
              {page.title}
            </a>
          ))}
      </nav>
      <HealthLink />
      <div class="account">
        <div class="account-name">
          <strong>{user.isOpen ? 'Open store' : user.name}</strong>
          <small class="muted">{user.isOpen ? 'No login needed' : `Role: ${user.role}`}</small>
        </div>
        <Button
          kind="quiet"
          icon={isDark ? 'sun' : 'moon'}
          label={isDark ? 'Light theme' : 'Dark theme'}
          onClick={toggleTheme}
        />
        {!user.isOpen && <Button kind="quiet" icon="logOut" label="Log out" onClick={discarding(logOut)} />}
      </div>
    </header>
  )
}
