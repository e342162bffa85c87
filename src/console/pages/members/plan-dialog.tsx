/** Shows what a change of members would do, and makes it only after the user has accepted its risks. */
import { useEffect, useState } from 'preact/hooks'
import type { PlanJson } from '../../../cluster/documents.ts'
import { ApiError } from '../../api.ts'
import { Fact } from '../../components/fact.tsx'
import { Meter } from '../../components/meter.tsx'
import { NodeName } from '../../components/node-name.tsx'
import { ErrorNotice, Notice } from '../../components/notice.tsx'
import { Loading } from '../../components/states.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { formatBytes, formatCount, formatDuration, sentence } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { ChangeDialog, type ChangeProps } from './change-dialog.tsx'
import { byName, changeCluster, nameOf, useCluster } from './cluster-api.ts'

type Share = NonNullable<PlanJson['nodes']>[number]

/** `isInvalid`: a field shows a problem, so there is nothing to plan. */
export function PlanDialog({ isInvalid, children, ...props }: ChangeProps & { isInvalid?: boolean }) {
  const { name, body, isWithdrawn } = props
  const cluster = useCluster()
  const inputs = [name, body, cluster.etag]
  const {
    value: plan,
    error,
    reload,
  } = useLoad(
    async () =>
      isInvalid || isWithdrawn ? undefined : changeCluster<PlanJson>(name, { ...body, mode: 'preview' }, cluster),
    inputs,
  )
  // The node knew another state than the page, which soon learns of it.
  const isOutdated = error instanceof ApiError && error.status === 412
  useEffect(() => void (isOutdated && reload()), [cluster])
  const risks = plan?.risks?.map(({ why }) => why) ?? []
  // Consent holds for one change in one state. A risk that appears later needs new consent too.
  const subject = JSON.stringify([inputs, risks])
  const [accepted, setAccepted] = useState<string>()
  const isAccepted = risks.length === 0 || accepted === subject
  const consent = risks.length > 0 && (
    <label class="check">
      <input type="checkbox" checked={isAccepted} onChange={() => setAccepted(isAccepted ? undefined : subject)} />I
      accept {risks.length === 1 ? 'this risk' : `these ${risks.length} risks`}
    </label>
  )
  const placeholder = error && !isOutdated ? <ErrorNotice error={error} /> : !isInvalid && <Loading />
  return (
    <ChangeDialog
      {...props}
      isWide
      isDangerous={risks.length > 0}
      canSubmit={isInvalid || (plan?.isPossible === true && isAccepted)}
      consent={consent}
      done="The change is committed."
    >
      {children}
      <div class="plan stack" aria-live="polite">
        {plan ? <PlanView plan={plan} /> : placeholder}
      </div>
    </ChangeDialog>
  )
}

function receivedText({ receives, bytes }: Share): string {
  if (receives === 0) return 'nothing'
  return bytes ? formatBytes(bytes) : formatCount(receives)
}

function PlanView({ plan }: { plan: PlanJson }) {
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
