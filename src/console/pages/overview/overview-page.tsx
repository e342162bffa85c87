import { CauseList } from '../../components/cause-list.tsx'
import { Page } from '../../components/page.tsx'
import { TaskList } from '../../components/task-list.tsx'
import { WithStatus } from '../../components/with-status.tsx'
import { formatTime } from '../../format.ts'
import { useClusterLoad } from '../../state/cluster-load.ts'
import { linkTo } from '../../state/router.ts'
import { useStatus } from '../../state/status.ts'
import { Charts } from './charts.tsx'
import { DevLinkPanel } from './dev-link.tsx'
import { EventList } from './event-list.tsx'
import { causesBeside } from './headline.ts'
import { NodeTable } from './node-table.tsx'
import { SiteMap } from './site-map.tsx'
import { Notes, Verdict } from './verdict.tsx'

export function OverviewPage() {
  const last = useStatus()
  const load = useClusterLoad().value
  const causes = causesBeside(last?.problems ?? [], load?.causes ?? [])
  const causeList = <CauseList causes={causes} href={linkTo('load')} />
  const hasFault = last?.health === 'warning' || last?.health === 'critical'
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
            {!hasFault && causeList}
            <Verdict status={status} isSlow={causes.length > 0} hasRefusals={Boolean(load?.refusals.length)} />
            {hasFault && causeList}
            <Notes status={status} />
            <TaskList tasks={status.tasks} />
            <SiteMap status={status} />
            <Charts status={status} history={history} />
            <NodeTable status={status} />
            <EventList history={history} nowMs={status.atMs} />
          </>
        )}
      </WithStatus>
    </Page>
  )
}
