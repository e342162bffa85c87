/** Changes the cluster only in the state that the user has seen. Any other state is shown, and needs new consent. */
import type { ComponentChildren, ComponentProps } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { formatDurationOrOff } from '../../../base/duration.ts'
import type { ClusterJson, NodeJson } from '../../../cluster/documents.ts'
import { Button } from '../../components/button.tsx'
import { Dialog } from '../../components/dialog.tsx'
import { Notice } from '../../components/notice.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { changeCluster, labelOf, useCluster } from './cluster-api.ts'

export type ChangeProps = DialogProps & {
  title: string
  submitLabel: string
  /** The last part of the route. */
  name: string
  body: object
  /** The node that the dialog is about is no longer what it was, so the change is withdrawn. */
  isWithdrawn?: boolean
  children: ComponentChildren
}

type Props = ChangeProps &
  Pick<ComponentProps<typeof Dialog>, 'isWide' | 'isDangerous' | 'canSubmit' | 'consent'> & { done: string }

export function ChangeDialog({ name, body, done, isWithdrawn, canSubmit = true, onDone, onChanged, ...dialog }: Props) {
  const cluster = useCluster()
  const [seen, setSeen] = useState(cluster)
  const isSeen = seen.etag === cluster.etag
  // After a refusal, the new state is loaded at once.
  const submit = () =>
    changeCluster(name, body, seen)
      .then(() => onDone(done))
      .finally(onChanged)
  return (
    <Dialog
      {...dialog}
      submitLabel={isWithdrawn ? undefined : dialog.submitLabel}
      canSubmit={canSubmit && isSeen && !isWithdrawn}
      onSubmit={submit}
    >
      {!isSeen && (
        <Differences before={seen} after={cluster}>
          {isWithdrawn ? (
            <p>So this change no longer applies.</p>
          ) : (
            <Button isSmall onClick={() => setSeen(cluster)}>
              Continue with this state
            </Button>
          )}
        </Differences>
      )}
      {!isWithdrawn && dialog.children}
    </Dialog>
  )
}

/** Returns a sentence for each node and each setting. */
function factsOf({ members, waiting, evicted, replicationFactor, healAfterMs }: ClusterJson): string[] {
  const fact = (node: NodeJson & { isAlive?: boolean }, state: string): string =>
    `${labelOf(node)} is ${node.isAlive ? 'up' : 'down'}${state === 'normal' ? '' : ` and ${state}`}, ` +
    `with weight ${node.weight}${node.zone && ` in zone ${node.zone}`}.`
  return [
    ...members.map((member) => fact(member, member.state)),
    ...waiting.map((node) => fact(node, 'waiting')),
    ...evicted.map((node) => `${labelOf(node)} is evicted.`),
    `The number of replicas is ${replicationFactor}.`,
    `Heal after is ${formatDurationOrOff(healAfterMs)}.`,
  ]
}

const nodesOf = ({ members, waiting, evicted }: ClusterJson): NodeJson[] => [...members, ...waiting, ...evicted]

function Differences({
  before,
  after,
  children,
}: {
  before: ClusterJson
  after: ClusterJson
  children: ComponentChildren
}) {
  const element = useRef<HTMLDivElement>(null)
  useLayoutEffect(() => void element.current!.scrollIntoView({ block: 'nearest' }), [after.etag])
  const known = new Set(factsOf(before))
  const gone = nodesOf(before).filter(({ nodeId }) => !nodesOf(after).some((node) => node.nodeId === nodeId))
  const facts = [
    ...gone.map((node) => `${labelOf(node)} has left.`),
    ...factsOf(after).filter((fact) => !known.has(fact)),
  ]
  return (
    <div ref={element} role="alert">
      <Notice tone="warning" title="The cluster has changed meanwhile">
        <p>{facts.join(' ')}</p>
        {children}
      </Notice>
    </div>
  )
}
