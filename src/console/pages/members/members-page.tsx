import { useRef } from 'preact/hooks'
import { formatDurationOrOff } from '../../../base/duration.ts'
import type { ClusterJson, MemberJson, NodeJson } from '../../../cluster/documents.ts'
import type { ClusterStatus } from '../../../cluster/status.ts'
import { getJson } from '../../api.ts'
import { Button } from '../../components/button.tsx'
import { Meter } from '../../components/meter.tsx'
import { HealingNote, NodeName, NodeState } from '../../components/node-name.tsx'
import { Notice } from '../../components/notice.tsx'
import { Card, Page } from '../../components/page.tsx'
import { Empty, Loaded } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { TaskList } from '../../components/task-list.tsx'
import { type OpenDialog, useDialog } from '../../components/use-dialog.ts'
import { WithStatus } from '../../components/with-status.tsx'
import { capitalized, formatCount, formatDateTime, sentence } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { may } from '../../state/session.ts'
import { useStatus } from '../../state/status.ts'
import {
  AddDialog,
  AddSiteDialog,
  AdjustDialog,
  FoundDialog,
  HealAfterDialog,
  JoinDialog,
  RecoverDialog,
  RemoveDialog,
  RemoveEvictedDialog,
  RemoveWaitingDialog,
  RepairDialog,
  ReplaceDialog,
  ReplicasDialog,
  StayDialog,
} from './change-dialogs.tsx'
import { byName, ClusterContext, labelOf, nameOf } from './cluster-api.ts'

type Props = { cluster: ClusterJson; status: ClusterStatus; open(dialog: OpenDialog): void }

const fewCopiesIn = (status: ClusterStatus | undefined) =>
  status?.notes?.filter(({ kind }) => kind === 'fewCopies') ?? []

export function MembersPage() {
  const status = useStatus()
  const isMember = (status?.epoch ?? 0) > 0
  // A node that restarts has no epoch for a moment, and an open dialog must outlast that.
  const wasMember = useRef(false)
  wasMember.current ||= isMember
  const cluster = useLoad(
    async (signal) => (wasMember.current ? getJson<ClusterJson>('/v1/cluster', { signal }) : undefined),
    [wasMember.current],
    { isLive: true },
  )
  const [dialog, open] = useDialog(cluster.reload)
  const { value } = cluster
  const copies = Math.min(...fewCopiesIn(status).map((note) => note.copies!))
  const actions = isMember && value && may('admin') && (
    <>
      <Button onClick={() => open((props) => <ReplicasDialog {...props} />)}>
        Replicas:{' '}
        {copies < value.replicationFactor ? `${copies} of ${value.replicationFactor}` : value.replicationFactor}
      </Button>
      <Button onClick={() => open((props) => <HealAfterDialog {...props} />)}>
        Heal after: {formatDurationOrOff(value.healAfterMs)}
      </Button>
      <Button icon="refresh" onClick={() => open((props) => <RepairDialog {...props} />)}>
        Repair
      </Button>
      <Button kind="primary" icon="plus" onClick={() => open((props) => <AddDialog {...props} />)}>
        Add a node
      </Button>
    </>
  )
  const content = (latest: ClusterStatus) => {
    if (!isMember) return <NoCluster status={latest} open={open} />
    return <Loaded load={cluster}>{(loaded) => <Members cluster={loaded!} status={latest} open={open} />}</Loaded>
  }
  return (
    <Page title="Members" description="Every change shows its plan and its risks first." actions={actions}>
      <WithStatus>{content}</WithStatus>
      <ClusterContext.Provider value={value}>{dialog}</ClusterContext.Provider>
    </Page>
  )
}

function NoCluster({ status, open }: Omit<Props, 'cluster'>) {
  const isWaiting = status.nodes[0]?.state === 'waiting'
  const action = isWaiting && may('admin') && (
    <Button onClick={() => open((props) => <FoundDialog {...props} />)}>Found a cluster</Button>
  )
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
            <Button isSmall onClick={() => open((props) => <RecoverDialog {...props} />)}>
              Recover
            </Button>
          )}
        </Notice>
      )}
      <RefusedNodes status={status} />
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

/** Shows the nodes that run but cannot join, such as an empty one at the address of a dead member. */
function RefusedNodes({ status: { problems, nodes } }: Pick<Props, 'status'>) {
  const due = nodes.filter(({ healing }) => healing?.state === 'due' && healing.change === 'replacement')
  const refused = problems.filter(({ kind }) => kind === 'joinRefused' || kind === 'replacing')
  return refused.map(({ kind, message, advice }) => (
    <Notice key={message} tone="warning" title={message}>
      <p>{sentence(advice)}</p>
      {kind === 'replacing' && due.length > 0 && (
        <p>
          If the old disk is lost, you can skip the wait: start the new node with{' '}
          <code>--replaces {due.length === 1 ? due[0]!.name : 'NAME'}</code>.
        </p>
      )}
    </Notice>
  ))
}

function MemberActions({ member, cluster, open }: Props & { member: MemberJson }) {
  const action = (text: string, dialog: OpenDialog) => (
    <Button isSmall label={`${text} ${nameOf(member.nodeId)}`} onClick={() => open(dialog)}>
      {text}
    </Button>
  )
  const isLeaving = member.state === 'leaving'
  return (
    <div class="row">
      {isLeaving && action('Keep', (props) => <StayDialog {...props} member={member} />)}
      {!isLeaving && action('Adjust', (props) => <AdjustDialog {...props} member={member} />)}
      {!isLeaving &&
        cluster.waiting.length > 0 &&
        action('Replace', (props) => <ReplaceDialog {...props} member={member} />)}
      {!(isLeaving && member.isAlive) && action('Remove', (props) => <RemoveDialog {...props} member={member} />)}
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
  const add = (joiners: ClusterJson['waiting']): void => open((props) => <JoinDialog {...props} joiners={joiners} />)
  const addSite = (site: string): void => open((props) => <AddSiteDialog {...props} site={site} />)
  const isOfNewSite = ({ site }: NodeJson): boolean => !members.some((member) => member.site === site)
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
                  onClick={() => open((props) => <RemoveWaitingDialog {...props} node={node} />)}
                />
              </>
            )}
          </li>
        ))}
      </ul>
    </Card>
  )
}
