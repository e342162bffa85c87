/** Shows what a change of members would do, and makes it only after the user has accepted its risks. */
import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { Dialog } from '../../components/dialog.tsx'
import { Fact } from '../../components/fact.tsx'
import { Meter } from '../../components/meter.tsx'
import { NodeName } from '../../components/node-name.tsx'
import { ErrorNotice, Notice } from '../../components/notice.tsx'
import { Loading } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { formatBytes, formatCount, formatDuration, sentence } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { useStatus } from '../../state/status.ts'
import { byName, changeCluster, nameOf, type Plan, type Share } from './cluster-api.ts'

type Props = DialogProps & {
  title: string
  submitLabel: string
  /** The last part of the route. */
  name: string
  body: object
  children: ComponentChildren
}

export function PlanDialog({ name, body, onDone, children, ...dialog }: Props) {
  const status = useStatus()
  const members = status?.nodes.map(({ nodeId, state, liveness }) => [nodeId, state, liveness])
  const { value: plan, error } = useLoad(
    () => changeCluster<Plan>(name, { ...body, mode: 'preview' }),
    [name, body, members, status?.notes],
  )
  const risks = plan?.risks?.map(({ why }) => why) ?? []
  // The risks that the user has accepted. A risk that appears later needs new consent.
  const [accepted, setAccepted] = useState<string>()
  const isAccepted = risks.length === 0 || accepted === risks.join()
  const consent = (
    <label class="check">
      <input type="checkbox" checked={isAccepted} onChange={() => setAccepted(isAccepted ? undefined : risks.join())} />
      I accept {risks.length === 1 ? 'this risk' : 'these risks'}
    </label>
  )
  const placeholder = error ? <ErrorNotice error={error} /> : <Loading />
  return (
    <Dialog
      {...dialog}
      isWide
      isDangerous={risks.length > 0}
      canSubmit={plan?.isPossible === true && isAccepted}
      onSubmit={() => changeCluster(name, body).then(() => onDone('The change is committed.'))}
    >
      {children}
      <div class="plan stack" aria-live="polite">
        {plan ? <PlanView plan={plan}>{consent}</PlanView> : placeholder}
      </div>
    </Dialog>
  )
}

function receivedText({ receives, bytes }: Share): string {
  if (receives === 0) return 'nothing'
  return bytes ? formatBytes(bytes) : formatCount(receives)
}

/** `children` follow the risks, if there are any. */
function PlanView({ plan, children }: { plan: Plan; children: ComponentChildren }) {
  const { nodes, risks = [], notes = [], changes, replicasToMove = 0, bytesToMove, etaMs } = plan
  if (!plan.isPossible) return <Notice tone="neutral">{sentence(plan.why!)}</Notice>
  const most = Math.max(1, ...(nodes ?? []).map(({ after }) => after))
  const columns: readonly Column<Share>[] = [
    { title: 'Node', cell: ({ nodeId }) => <NodeName node={{ nodeId, name: nameOf(nodeId, changes) }} /> },
    { title: 'Partitions now', isRight: true, cell: ({ before }) => formatCount(before) },
    {
      title: 'Afterwards',
      cell: ({ before, after }) => (
        <div class="share">
          {formatCount(after)}
          <Meter share={after / most} tone={before === after ? 'neutral' : 'busy'} />
        </div>
      ),
    },
    {
      title: 'Receives',
      isRight: true,
      cell: receivedText,
    },
  ]
  return (
    <>
      {risks.length === 0 && <Notice tone="ok">No risks found.</Notice>}
      {risks.map(({ why }) => (
        <Notice key={why} tone="warning">
          {sentence(why)}
        </Notice>
      ))}
      {notes.map(({ message, advice }) => (
        <Notice key={message}>
          After this change, {message}. {sentence(advice)}
        </Notice>
      ))}
      {risks.length > 0 && children}
      {nodes && (
        <div class="outcome flush">
          <dl class="value-facts">
            <Fact name="Replicas to move">{formatCount(replicasToMove)}</Fact>
            <Fact name="Data, about">{typeof bytesToMove === 'number' ? formatBytes(bytesToMove) : 'unknown'}</Fact>
            <Fact name="Time, about">{typeof etaMs === 'number' ? formatDuration(etaMs) : 'unknown'}</Fact>
          </dl>
          <Table label="Plan" columns={columns} rows={byName(nodes, changes)} keyOf={({ nodeId }) => nodeId} />
        </div>
      )}
    </>
  )
}
