import type { DevLink } from '../../../cluster/status.ts'
import { sendJson } from '../../api.ts'
import { Button } from '../../components/button.tsx'
import { Icon } from '../../components/icon.tsx'
import { ErrorNotice } from '../../components/notice.tsx'
import { useAction } from '../../state/requests.ts'
import { may } from '../../state/session.ts'
import { feed } from '../../state/status.ts'

/** The simulated link of `dev --sites`, with a button that cuts and heals it. */
export function DevLinkPanel({ link: { site, isCut, roundTripMs } }: { link: DevLink }) {
  const toggle = useAction(async () => {
    const devLink = await sendJson<DevLink>('PUT', '/dev/link', { isCut: !isCut })
    const { status } = feed.value
    feed.set({ ...feed.value, status: status && { ...status, devLink } })
  })
  return (
    <>
      <section class={`notice dev-link ${isCut ? 'warning' : 'neutral'}`} aria-label="Simulated link">
        <Icon name={isCut ? 'warning' : 'info'} />
        <p>
          {isCut
            ? `A simulated network partition isolates ${site}.`
            : `A simulated network connects the sites. A round trip takes ${roundTripMs} ms.`}
        </p>
        {may('admin') && (
          <Button isSmall isBusy={toggle.isBusy} onClick={toggle.run}>
            {isCut ? 'Reconnect' : 'Disconnect'}
          </Button>
        )}
      </section>
      <ErrorNotice error={toggle.error} />
    </>
  )
}
