import { useState } from 'preact/hooks'
import type { ClusterStatus } from '../../../cluster/status.ts'
import { Card, Page } from '../../components/page.tsx'
import { Empty, Loaded } from '../../components/states.tsx'
import { TaskList } from '../../components/task-list.tsx'
import { WithStatus } from '../../components/with-status.tsx'
import { linkTo, navigate, useRoute } from '../../state/router.ts'
import { Verdict } from '../overview/verdict.tsx'
import { NodeLanes } from './node-lanes.tsx'
import { PartitionDetails } from './partition-details.tsx'
import { RingPicture } from './ring-picture.tsx'
import { StateLegend } from './state-legend.tsx'
import { useRing } from './use-ring.ts'

export function RingPage() {
  return (
    <Page
      title="Ring"
      description="Every key belongs to a partition, and every partition has replicas on several nodes."
    >
      <WithStatus>
        {(status) =>
          status.epoch === 0 ? (
            <NoRing status={status} />
          ) : (
            <>
              {status.impacts.length > 0 && <Verdict status={status} />}
              <Ring status={status} />
            </>
          )
        }
      </WithStatus>
    </Page>
  )
}

function Ring({ status }: { status: ClusterStatus }) {
  const { params } = useRoute()
  const [pointedId, setPointedId] = useState<number>()
  const shownId = pointedId ?? Number(params['partition'])
  const chosen = status.nodes.find(({ name }) => name === params['node'])
  const hasSites = status.sites.length > 1
  const select = (id: number | undefined): void =>
    navigate(linkTo('ring', { ...params, partition: id?.toString() }), { replace: true })
  return (
    <Loaded load={useRing(status)}>
      {(partitions) => {
        const shown = partitions.find(({ id }) => id === shownId)
        return (
          <div class="ring-layout">
            <section class="card ring-card" aria-label="Picture of the ring">
              <RingPicture
                partitions={partitions}
                shown={shown}
                hasSites={hasSites}
                chosenNodeId={chosen?.nodeId}
                onPoint={setPointedId}
                onSelect={select}
              />
              <StateLegend partitions={partitions} />
            </section>
            <div class="stack">
              <NodeLanes status={status} partitions={partitions} chosen={chosen} />
              <TaskList tasks={status.tasks} />
              <PartitionDetails partition={shown} hasSites={hasSites} />
            </div>
          </div>
        )
      }}
    </Loaded>
  )
}

function NoRing({ status }: { status: ClusterStatus }) {
  const isWaiting = status.nodes[0]?.state === 'waiting'
  return (
    <Card>
      <Empty icon="ring" title="This node is not in a cluster">
        {isWaiting ? status.summary : 'It holds all partitions itself. Start it with --peer to let other nodes join.'}
      </Empty>
    </Card>
  )
}
