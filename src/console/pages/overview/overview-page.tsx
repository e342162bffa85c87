import { Page } from '../../components/page.tsx'
import { TaskList } from '../../components/task-list.tsx'
import { WithStatus } from '../../components/with-status.tsx'
import { formatTime } from '../../format.ts'
import { useStatus } from '../../state/status.ts'
import { Charts } from './charts.tsx'
import { DevLinkPanel } from './dev-link.tsx'
import { EventList } from './event-list.tsx'
import { NodeTable } from './node-table.tsx'
import { SiteTable } from './site-table.tsx'
import { Verdict } from './verdict.tsx'

export function OverviewPage() {
  const last = useStatus()
  const source = last && (
    <small class="muted figures">
      As seen by {last.node} at {formatTime(last.atMs)} UTC
    </small>
  )
  return (
    <Page title="Overview" actions={source}>
      <WithStatus>
        {(status, history) => (
          <>
            {status.devLink && <DevLinkPanel link={status.devLink} />}
            <Verdict status={status} />
            <TaskList tasks={status.tasks} />
            <SiteTable status={status} />
            <Charts status={status} history={history} />
            <NodeTable status={status} />
            <EventList history={history} nowMs={status.atMs} />
          </>
        )}
      </WithStatus>
    </Page>
  )
}
