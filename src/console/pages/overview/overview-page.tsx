import { Page } from '../../components/page.tsx'
import { TaskList } from '../../components/task-list.tsx'
import { WithStatus } from '../../components/with-status.tsx'
import { formatTime } from '../../format.ts'
import { useStatus } from '../../state/status.ts'
import { Charts } from './charts.tsx'
import { EventList } from './event-list.tsx'
import { NodeTable } from './node-table.tsx'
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
            <Verdict status={status} />
            <TaskList tasks={status.tasks} />
            <Charts status={status} history={history} />
            <NodeTable status={status} />
            <EventList history={history} nowMs={status.atMs} />
          </>
        )}
      </WithStatus>
    </Page>
  )
}
