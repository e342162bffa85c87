/** One dialog for each command of `sunwise cluster` that changes members. */

import { useEffect, useState } from 'preact/hooks'
import { formatDurationMs, formatDurationOrOff, parseDurationOrOff } from '../../../base/duration.ts'
import type { MemberJson, NodeJson } from '../../../cluster/documents.ts'
import { ClusterLimits, Limits } from '../../../config.ts'
import { sendJson } from '../../api.ts'
import { Dialog } from '../../components/dialog.tsx'
import { Field, TextField } from '../../components/field.tsx'
import { Notice } from '../../components/notice.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { useStatus } from '../../state/status.ts'
import { ChangeDialog } from './change-dialog.tsx'
import { labelOf, nameOf, useCluster } from './cluster-api.ts'
import { PlanDialog } from './plan-dialog.tsx'

/** `member` is the one that the dialog was opened for, in its state of that time. */
type MemberProps = DialogProps & { member: MemberJson }

const findIn = <Node extends NodeJson>(nodes: readonly Node[], { nodeId }: NodeJson): Node | undefined =>
  nodes.find((node) => node.nodeId === nodeId)

/** Returns the latest state of a member. `name` outlasts the member. */
function useMember(member: MemberJson): MemberJson & { name: string; isGone: boolean } {
  const latest = findIn(useCluster().members, member)
  return { ...(latest ?? member), name: latest ? nameOf(member.nodeId) : labelOf(member), isGone: !latest }
}

export function JoinDialog({ joiners, ...props }: DialogProps & { joiners: readonly NodeJson[] }) {
  const { waiting } = useCluster()
  return (
    <PlanDialog
      {...props}
      title={`Add ${joiners.map(labelOf).join(', ')}?`}
      submitLabel={joiners.length === 1 ? 'Add node' : 'Add nodes'}
      name="join"
      body={{ nodeIds: joiners.map(({ nodeId }) => nodeId) }}
      isWithdrawn={!joiners.every((joiner) => findIn(waiting, joiner))}
    >
      <p>Each new node receives its share of the data. The cluster keeps serving meanwhile.</p>
    </PlanDialog>
  )
}

export function AddSiteDialog({ site, ...props }: DialogProps & { site: string }) {
  return (
    <PlanDialog {...props} title={`Add the site ${site}?`} submitLabel="Add site" name="add-site" body={{ site }}>
      <p>All its waiting nodes join, and receive their own replicas of every key.</p>
    </PlanDialog>
  )
}

export function AdjustDialog({ member, ...props }: MemberProps) {
  const latest = useMember(member)
  const [weight = String(latest.weight), setWeight] = useState<string>()
  const [zone = latest.zone, setZone] = useState<string>()
  const body = { nodeId: member.nodeId, weight: Number(weight), zone }
  const { zoneBytesMax } = ClusterLimits
  const isWeight = body.weight >= 0.01 && body.weight <= 100 && Number(body.weight.toFixed(2)) === body.weight
  const isZone = /^[\w.-]*$/.test(zone) && zone.length <= zoneBytesMax
  return (
    <PlanDialog
      {...props}
      title={`Adjust ${latest.name}`}
      submitLabel="Adjust node"
      name="adjust"
      body={body}
      isWithdrawn={latest.isGone}
      isInvalid={!isWeight || !isZone}
    >
      <div class="fields">
        <TextField
          label="Weight"
          hint="Its share of the data, relative to the others."
          problem={!isWeight && 'Enter a number from 0.01 to 100, with at most two decimals'}
          inputMode="decimal"
          value={weight}
          onText={setWeight}
        />
        <TextField
          label="Zone"
          hint="Replicas of a key are spread over zones."
          problem={!isZone && `Use up to ${zoneBytesMax} letters, digits, dots, hyphens and underscores`}
          value={zone}
          autocapitalize="off"
          onText={setZone}
        />
      </div>
    </PlanDialog>
  )
}

/** A node that responds leaves, and hands over its data. One that is down is removed. */
export function RemoveDialog({ member, ...props }: MemberProps) {
  const { nodeId, name, isAlive, isGone } = useMember(member)
  const [force, setForce] = useState(false)
  useEffect(() => setForce(false), [isAlive])
  const change = isAlive
    ? { name: 'leave', body: { nodeIds: [nodeId] } }
    : { name: 'remove', body: { nodeIds: [nodeId], force } }
  return (
    <PlanDialog {...props} {...change} title={`Remove ${name}?`} submitLabel="Remove node" isWithdrawn={isGone}>
      {isAlive ? (
        <p>{name} hands its data over to the other nodes, and then leaves. Keep it running until it has left.</p>
      ) : (
        <>
          <p>
            {name} is down. Remove it only if it will not come back: unlike an eviction, a removal is final. If nodes
            are left that lack its data, they copy it from the other replicas.
          </p>
          <label class="check">
            <input type="checkbox" checked={force} onChange={() => setForce(!force)} />
            Force: remove it at once, even if it has the only copy of some keys
          </label>
        </>
      )}
    </PlanDialog>
  )
}

export function StayDialog({ member, ...props }: MemberProps) {
  const { nodeId, name, state, isGone } = useMember(member)
  return (
    <PlanDialog
      {...props}
      title={`Keep ${name}?`}
      submitLabel="Keep node"
      name="stay"
      body={{ nodeId }}
      isWithdrawn={isGone || state !== 'leaving'}
    >
      <p>This cancels its removal. A node that was to replace it leaves instead.</p>
    </PlanDialog>
  )
}

export function ReplaceDialog({ member, ...props }: MemberProps) {
  const { nodeId, name, isGone } = useMember(member)
  const joiners = useCluster().waiting
  const [chosen, setBy] = useState<string>()
  const by = (joiners.find((joiner) => joiner.nodeId === chosen) ?? joiners[0])?.nodeId
  return (
    <PlanDialog
      {...props}
      title={`Replace ${name}?`}
      submitLabel="Replace node"
      name="replace"
      body={{ nodeId, by }}
      isWithdrawn={isGone || by === undefined}
    >
      <Field label="Waiting node that takes its place">
        <select value={by} onChange={({ currentTarget }) => setBy(currentTarget.value)}>
          {joiners.map((joiner) => (
            <option key={joiner.nodeId} value={joiner.nodeId}>
              {labelOf(joiner)}
            </option>
          ))}
        </select>
      </Field>
    </PlanDialog>
  )
}

export function ReplicasDialog(props: DialogProps) {
  const cluster = useCluster()
  const [replicationFactor = cluster.replicationFactor, setFactor] = useState<number>()
  return (
    <PlanDialog
      {...props}
      title="Change the number of replicas"
      submitLabel="Change replicas"
      name="replicas"
      body={{ replicationFactor }}
    >
      <Field label="Replicas of each key" hint="Applies to all buckets. The cluster keeps serving while data moves.">
        <select value={replicationFactor} onChange={({ currentTarget }) => setFactor(Number(currentTarget.value))}>
          {Array.from({ length: Limits.replicasMax }, (_, index) => (
            <option value={index + 1}>{index + 1}</option>
          ))}
        </select>
      </Field>
    </PlanDialog>
  )
}

export function RemoveEvictedDialog({ node, ...props }: DialogProps & { node: NodeJson }) {
  const body = { nodeIds: [node.nodeId] }
  return (
    <PlanDialog
      {...props}
      title={`Remove ${labelOf(node)}?`}
      submitLabel="Remove node"
      name="remove"
      body={body}
      isWithdrawn={!findIn(useCluster().evicted, node)}
    >
      <p>It then no longer joins again by itself.</p>
    </PlanDialog>
  )
}

export function RemoveWaitingDialog({ node, ...props }: DialogProps & { node: NodeJson }) {
  return (
    <ChangeDialog
      {...props}
      title={`Remove ${labelOf(node)}?`}
      submitLabel="Remove node"
      name="remove"
      body={{ nodeIds: [node.nodeId] }}
      isWithdrawn={!findIn(useCluster().waiting, node)}
      done="The node is off the list."
    >
      <p>This takes it off the list of waiting nodes. No data moves.</p>
    </ChangeDialog>
  )
}

export function HealAfterDialog(props: DialogProps) {
  const current = formatDurationOrOff(useCluster().healAfterMs)
  const [text = current, setText] = useState<string>()
  const { healAfterMsMin: least, healAfterMsMax: most } = ClusterLimits
  const range = ` from ${formatDurationMs(least)} to ${formatDurationMs(most)}`
  const healAfterMs = parseDurationOrOff(text.trim())
  const isValid = healAfterMs === 0 || (healAfterMs !== undefined && healAfterMs >= least && healAfterMs <= most)
  return (
    <ChangeDialog
      {...props}
      title="Change when the cluster heals"
      submitLabel="Change time"
      name="heal-after"
      body={{ healAfterMs }}
      done="The time is set."
    >
      <p>A member that is down for this long is evicted, and the other members rebuild its replicas.</p>
      <TextField
        label="Heal after"
        hint={`A duration${range}, or off.`}
        problem={!isValid && `Enter off, or a duration with a unit${range}, such as 10m`}
        value={text}
        autocapitalize="off"
        onText={setText}
      />
    </ChangeDialog>
  )
}

export function AddDialog({ onClose }: DialogProps) {
  const peers = useCluster()
    .members.slice(0, 3)
    .map(({ address }) => address)
  return (
    <Dialog isWide title="Add a node" onClose={onClose}>
      <p>Start the new node with the options of the other nodes, such as their certificates, and with these:</p>
      <pre class="value">{`sunwise start --data-dir DIR --name NAME --peer HOST:PORT \\\n  --join ${peers.join(',')} --manual-join`}</pre>
      <p>It then appears on this page as a waiting node. No data moves until you add it.</p>
    </Dialog>
  )
}

export function RecoverDialog(props: DialogProps) {
  return (
    <ChangeDialog
      {...props}
      title="Give the barred voters their votes back?"
      submitLabel="Recover"
      name="recover"
      body={{}}
      done="The barred voters vote again."
    >
      <p>All members stay. A change of members, buckets or users that only the nodes that are down know of is lost.</p>
    </ChangeDialog>
  )
}

/** It needs no condition, because a node founds a cluster only while it waits for one. */
export function FoundDialog({ onDone, onClose }: DialogProps) {
  const isWaiting = useStatus()?.epoch === 0
  return (
    <Dialog
      title="Found a cluster at this node?"
      submitLabel={isWaiting ? 'Found cluster' : undefined}
      canSubmit={isWaiting}
      onSubmit={() => sendJson('POST', '/v1/cluster/init', {}).then(() => onDone('The cluster is founded.'))}
      onClose={onClose}
    >
      {isWaiting ? (
        <p>
          Do this only once, and at only one node. If the other nodes are in a cluster already, this makes a second one.
        </p>
      ) : (
        <Notice tone="warning">This node has become part of a cluster meanwhile.</Notice>
      )}
    </Dialog>
  )
}

export function RepairDialog({ onDone, onClose }: DialogProps) {
  return (
    <Dialog
      title="Compare all replicas now?"
      submitLabel="Start repair"
      onSubmit={() => sendJson('POST', '/v1/repair').then(() => onDone('The repair has started.'))}
      onClose={onClose}
    >
      <p>
        The nodes compare every partition, and copy what a replica lacks. They also do this by themselves. Requests go
        on meanwhile.
      </p>
    </Dialog>
  )
}
