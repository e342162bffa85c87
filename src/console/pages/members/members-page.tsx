import { useEffect } from 'preact/hooks'
import { formatDurationOrOff } from '../../../base/duration.ts'
import type { ClusterStatus } from '../../../cluster/status.ts'
import { getJson, sendJson } from '../../api.ts'
import { Button } from '../../components/button.tsx'
import { Meter } from '../../components/meter.tsx'
import { HealingNote, NodeName, NodeState } from '../../components/node-name.tsx'
import { ErrorNotice, Notice } from '../../components/notice.tsx'
import { Card, Page } from '../../components/page.tsx'
import { Empty, Loaded, Loading } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { TaskList } from '../../components/task-list.tsx'
import { type OpenDialog, useDialog } from '../../components/use-dialog.ts'
import { capitalized, formatCount, formatDateTime, sentence } from '../../format.ts'
import { useAction, useLoad } from '../../state/requests.ts'
import { may } from '../../state/session.ts'
import { useStatus } from '../../state/status.ts'
import {
  AddDialog,
  AddSiteDialog,
  AdjustDialog,
  ConfirmDialog,
  HealAfterDialog,
  JoinDialog,
  RemoveDialog,
  RemoveEvictedDialog,
  ReplaceDialog,
  ReplicasDialog,
  StayDialog,
} from './change-dialogs.tsx'
import { byName, type Cluster, changeCluster, type Joiner, labelOf, type MemberJson, nameOf } from './cluster-api.ts'

type Props = { cluster: Cluster; status: ClusterStatus; open(dialog: OpenDialog): void }

const confirmations = {
  init: {
    title: 'Found a cluster at this node?',
    submitLabel: 'Found cluster',
    text: 'Do this only once, and at only one node. If the other nodes are in a cluster already, this makes a second one.',
    done: 'The cluster is founded.',
    act: () => changeCluster('init'),
  },
  repair: {
    title: 'Compare all replicas now?',
    submitLabel: 'Start repair',
    text: 'The nodes compare every partition, and copy what a replica lacks. They also do this by themselves. Requests go on meanwhile.',
    done: 'The repair has started.',
    act: () => sendJson('POST', '/v1/repair'),
  },
  recover: {
    title: 'Give the barred voters their votes back?',
    submitLabel: 'Recover',
    text: 'All members stay. A change of members, buckets or users that only the nodes that are down know of is lost.',
    done: 'The barred voters vote again.',
    act: () => changeCluster('recover'),
  },
}
const confirming =
  (name: keyof typeof confirmations): OpenDialog =>
  (props) => <ConfirmDialog {...props} {...confirmations[name]} />

const fewCopiesIn = (status: ClusterStatus | undefined) =>
  status?.notes?.filter(({ kind }) => kind === 'fewCopies') ?? []

export function MembersPage() {
  const status = useStatus()
  const isMember = (status?.epoch ?? 0) > 0
  const cluster = useLoad(
    async (signal) => (isMember ? getJson<Cluster>('/v1/cluster', { signal }) : undefined),
    [isMember],
  )
  // The status is polled anyway, and shows when the members may have changed.
  const changes = JSON.stringify([
    status?.epoch,
    status?.notes,
    status?.nodes.map(({ liveness, problems }) => [liveness, problems]),
  ])
  useEffect(cluster.reload, [changes])
  const [dialog, open] = useDialog(cluster.reload)
  const { value } = cluster
  const copies = Math.min(...fewCopiesIn(status).map((note) => note.copies!))
  const actions = value && may('admin') && (
    <>
      <Button onClick={() => open((props) => <ReplicasDialog {...props} cluster={value} />)}>
        Replicas:{' '}
        {copies < value.replicationFactor ? `${copies} of ${value.replicationFactor}` : value.replicationFactor}
      </Button>
      <Button onClick={() => open((props) => <HealAfterDialog {...props} cluster={value} />)}>
        Heal after: {formatDurationOrOff(value.healAfterMs)}
      </Button>
      <Button icon="refresh" onClick={() => open(confirming('repair'))}>
        Repair
      </Button>
      <Button kind="primary" icon="plus" onClick={() => open((props) => <AddDialog {...props} cluster={value} />)}>
        Add a node
      </Button>
    </>
  )
  const content = () => {
    if (status === undefined) return <Loading />
    if (!isMember) return <NoCluster status={status} open={open} />
    return <Loaded load={cluster}>{(loaded) => <Members cluster={loaded!} status={status} open={open} />}</Loaded>
  }
  return (
    <Page title="Members" description="Every change shows its plan and its risks first." actions={actions}>
      {content()}
      {dialog}
    </Page>
  )
}

function NoCluster({ status, open }: Omit<Props, 'cluster'>) {
  const isWaiting = status.nodes[0]?.state === 'waiting'
  const action = isWaiting && may('admin') && <Button onClick={() => open(confirming('init'))}>Found a cluster</Button>
  return (
    <Card>
      <Empty icon="server" title="This node is not part of a cluster" action={action}>
        {isWaiting ? status.summary : 'It runs alone. To make it a member, start it with --peer.'}
      </Empty>
    </Card>
  )
}

function Members(props: Props) {
  const { cluster, status, open } = props
  const most = Math.max(1, ...cluster.members.map(({ partitions }) => partitions))
  const statusOf = ({ nodeId }: MemberJson) => status.nodes.find((node) => node.nodeId === nodeId)
  const columns: Column<MemberJson>[] = [
    {
      title: 'Node',
      cell: (member) => (
        <>
          <NodeName node={statusOf(member)!} />
          <small class="muted address">{member.address}</small>
        </>
      ),
    },
    {
      title: 'State',
      cell: (member) => (
        <>
          <NodeState node={statusOf(member)!} /> <HealingNote node={statusOf(member)!} />
        </>
      ),
    },
    ...(status.sites.length > 1 ? [{ title: 'Site', cell: ({ site }: MemberJson) => site }] : []),
    { title: 'Zone', cell: ({ zone }) => zone || <span class="muted">none</span> },
    { title: 'Weight', cell: ({ weight }) => weight },
    { title: 'Votes', cell: ({ isVoter }) => (isVoter ? 'yes' : 'no') },
    {
      title: 'Partitions',
      cell: ({ partitions }) => (
        <div class="share">
          {formatCount(partitions)}
          <Meter share={partitions / most} />
        </div>
      ),
    },
  ]
  if (may('admin'))
    columns.push({ title: '', isRight: true, cell: (member) => <MemberActions {...props} member={member} /> })
  return (
    <>
      {cluster.barred && (
        <Notice tone="critical" title="The cluster cannot change">
          <p>{sentence(cluster.barred.why)}</p>
          {may('admin') && (
            <Button isSmall onClick={() => open(confirming('recover'))}>
              Recover
            </Button>
          )}
        </Notice>
      )}
      {fewCopiesIn(status).map(({ message, advice }) => (
        <Notice key={message} title={capitalized(message, [])}>
          <p>{sentence(advice)}</p>
        </Notice>
      ))}
      {cluster.waiting.length > 0 && <WaitingNodes {...props} />}
      <Card isFlush>
        <Table
          label="Members"
          columns={columns}
          rows={byName(cluster.members.filter(statusOf))}
          keyOf={({ nodeId }) => nodeId}
        />
      </Card>
      {cluster.evicted.length > 0 && <EvictedNodes {...props} />}
      <TaskList tasks={status.tasks} />
    </>
  )
}

function MemberActions({ member, cluster, status, open }: Props & { member: MemberJson }) {
  const joiners = cluster.waiting
  const action = (text: string, dialog: OpenDialog) => (
    <Button isSmall label={`${text} ${nameOf(member.nodeId)}`} onClick={() => open(dialog)}>
      {text}
    </Button>
  )
  const isAlive = status.nodes.some(({ nodeId, liveness }) => nodeId === member.nodeId && liveness === 'up')
  const isLeaving = member.state === 'leaving'
  return (
    <div class="row">
      {isLeaving && action('Keep', (props) => <StayDialog {...props} member={member} />)}
      {!isLeaving && action('Adjust', (props) => <AdjustDialog {...props} member={member} />)}
      {!isLeaving &&
        joiners.length > 0 &&
        action('Replace', (props) => <ReplaceDialog {...props} member={member} joiners={joiners} />)}
      {!(isLeaving && isAlive) &&
        action('Remove', (props) => <RemoveDialog {...props} member={member} isAlive={isAlive} />)}
    </div>
  )
}

function EvictedNodes({ cluster: { evicted }, open }: Props) {
  return (
    <Card title="Evicted nodes" description="They stayed down, and the members have rebuilt their replicas.">
      <ul class="waiting-nodes">
        {evicted.map((node) => (
          <li key={node.nodeId} class="row">
            <span>
              {labelOf(node)} may return until {formatDateTime(node.rejoinsUntilMs)}
            </span>
            {may('admin') && (
              <Button
                isSmall
                label={`Remove the evicted ${labelOf(node)}`}
                onClick={() => open((props) => <RemoveEvictedDialog {...props} node={node} />)}
              >
                Remove
              </Button>
            )}
          </li>
        ))}
      </ul>
    </Card>
  )
}

function WaitingNodes({ cluster: { members, waiting }, open }: Props) {
  const remove = useAction((nodeId: string) => changeCluster('remove', { nodeIds: [nodeId] }))
  const add = (joiners: Cluster['waiting']): void => open((props) => <JoinDialog {...props} joiners={joiners} />)
  const addSite = (site: string): void => open((props) => <AddSiteDialog {...props} site={site} />)
  const isOfNewSite = ({ site }: Joiner): boolean => !members.some((member) => member.site === site)
  const actions = may('admin') && waiting.length > 1 && !waiting.some(isOfNewSite) && (
    <Button isSmall kind="primary" onClick={() => add(waiting)}>
      Add all
    </Button>
  )
  return (
    <Card title="Waiting nodes" description="No data moves until they are added." actions={actions}>
      <ul class="waiting-nodes">
        {waiting.map((node) => (
          <li key={node.nodeId} class="row">
            <span>
              {labelOf(node)}, with weight {node.weight}
              {isOfNewSite(node) && ` in the new site ${node.site}`}
              {node.zone && ` in zone ${node.zone}`}
              {node.replaces && `, replaces ${nameOf(node.replaces)}`}
              {node.isAlive === false && ', does not respond'}
            </span>
            {may('admin') && (
              <>
                {isOfNewSite(node) ? (
                  <Button isSmall onClick={() => addSite(node.site)}>
                    Add site
                  </Button>
                ) : (
                  <Button isSmall label={`Add ${labelOf(node)}`} onClick={() => add([node])}>
                    Add
                  </Button>
                )}
                <Button
                  isSmall
                  kind="quiet"
                  icon="close"
                  label={`Remove ${labelOf(node)}`}
                  onClick={() => remove.run(node.nodeId)}
                />
              </>
            )}
          </li>
        ))}
      </ul>
      <ErrorNotice error={remove.error} />
    </Card>
  )
}
