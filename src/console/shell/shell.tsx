import { useErrorBoundary, useLayoutEffect, useRef } from 'preact/hooks'
import { Empty, Failed } from '../components/states.tsx'
import { Toasts } from '../components/toast.tsx'
import { NewTokens } from '../pages/users/token-dialogs.tsx'
import { discards, useRoute } from '../state/router.ts'
import type { SessionUser } from '../state/session.ts'
import { useShared } from '../state/shared.ts'
import { isLost, watchStatus } from '../state/status.ts'
import { DiscardQuestion } from './discard-question.tsx'
import { keepFocusIn } from './focus.ts'
import { LostNode } from './lost-node.tsx'
import { type ConsolePage, pages } from './pages.ts'
import { Sidebar } from './sidebar.tsx'

/** The frame around every page. The page fades while it is out of date. */
export function Shell({ user }: { user: SessionUser }) {
  const route = useRoute()
  const page = pages.find(({ name }) => name === route.page)
  const main = useRef<HTMLElement>(null)
  useLayoutEffect(watchStatus, [])
  useLayoutEffect(() => keepFocusIn(main.current!), [])
  useLayoutEffect(() => {
    document.title = `${page?.title ?? 'Not found'} · Sunwise`
    // The keyboard and screen readers continue in the new page.
    main.current?.focus({ preventScroll: true })
    scrollTo({ left: 0, top: 0 })
  }, [page])
  return (
    <div class="shell">
      <Sidebar user={user} current={page} />
      <main ref={main} tabIndex={-1}>
        <LostNode />
        <div class={useShared(isLost) ? 'stale' : undefined}>
          <Content key={`${route.page} ${useShared(discards)}`} page={page} />
        </div>
      </main>
      <NewTokens />
      <DiscardQuestion />
      <Toasts />
    </div>
  )
}

function Content({ page }: { page: ConsolePage | undefined }) {
  const [error, retry] = useErrorBoundary(reportError)
  if (error) return <Failed error={error} onRetry={retry} />
  if (page === undefined) return <Empty icon="search" title="There is no such page" />
  if (page.isOffered?.() !== false) return <page.component />
  return (
    <Empty icon="lock" title="Your role does not allow this page">
      Ask an admin for a higher role.
    </Empty>
  )
}
