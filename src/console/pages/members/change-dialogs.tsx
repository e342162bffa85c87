/** One dialog for each command of `sunwise cluster` that changes members. */

import { useState } from 'preact/hooks'
import { formatDurationMs, formatDurationOrOff, parseDurationOrOff } from '../../../base/duration.ts'
import { ClusterLimits, Limits } from '../../../config.ts'
import { Dialog } from '../../components/dialog.tsx'
import { Field, TextField } from '../../components/field.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { type Cluster, changeCluster, type Joiner, labelOf, type MemberJson, nameOf } from './cluster-api.ts'
import { PlanDialog } from './plan-dialog.tsx'

type MemberProps = DialogProps & { member: MemberJson }

export function JoinDialog({ joiners, ...props }: DialogProps & { joiners: readonly Joiner[] }) {
  return (
    <PlanDialog
      {...props}
      title={`Add ${joiners.map(labelOf).join(', ')}?`}
      submitLabel={joiners.length === 1 ? 'Add node' : 'Add nodes'}
      name="join"
      body={{ nodeIds: joiners.map(({ nodeId }) => nodeId) }}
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
  const [weight, setWeight] = useState(String(member.weight))
  const [zone, setZone] = useState(member.zone)
  const body = { nodeId: member.nodeId, weight: Number(weight), zone }
  return (
    <PlanDialog
      {...props}
      title={`Adjust ${nameOf(member.nodeId)}`}
      submitLabel="Adjust node"
      name="adjust"
      body={body}
    >
      <div class="fields">
        <TextField
          label="Weight"
          hint="Its share of the data, relative to the others."
          type="number"
          step="any"
          value={weight}
          onText={setWeight}
        />
        <TextField
          label="Zone"
          hint="Replicas of a key are spread over zones."
          value={zone}
          autocapitalize="off"
          onText={setZone}
        />
      </div>
    </PlanDialog>
  )
}

/** A node that responds leaves, and hands over its data. One that is down is removed. */
export function RemoveDialog({ member: { nodeId }, isAlive, ...props }: MemberProps & { isAlive: boolean }) {
  const [force, setForce] = useState(false)
  const name = nameOf(nodeId)
  const change = isAlive
    ? { name: 'leave', body: { nodeIds: [nodeId] } }
    : { name: 'remove', body: { nodeIds: [nodeId], force } }
  return (
    <PlanDialog {...props} {...change} title={`Remove ${name}?`} submitLabel="Remove node">
      {isAlive ? (
        <p>{name} hands its data over to the other nodes, and then leaves. Keep it running until it has left.</p>
      ) : (
        <>
          <p>
            {name} is down. Remove it only if it will not come back: unlike an eviction, a removal is final. Its data is
            copied from the other replicas.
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

export function StayDialog({ member: { nodeId }, ...props }: MemberProps) {
  return (
    <PlanDialog {...props} title={`Keep ${nameOf(nodeId)}?`} submitLabel="Keep node" name="stay" body={{ nodeId }}>
      <p>This cancels its removal. A node that was to replace it leaves instead.</p>
    </PlanDialog>
  )
}

export function ReplaceDialog({ member, joiners, ...props }: MemberProps & { joiners: readonly Joiner[] }) {
  const [by, setBy] = useState(joiners[0]!.nodeId)
  const body = { nodeId: member.nodeId, by }
  return (
    <PlanDialog
      {...props}
      title={`Replace ${nameOf(member.nodeId)}?`}
      submitLabel="Replace node"
      name="replace"
      body={body}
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

export function ReplicasDialog({ cluster, ...props }: DialogProps & { cluster: Cluster }) {
  const [replicationFactor, setFactor] = useState(cluster.replicationFactor)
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

export function RemoveEvictedDialog({ node, ...props }: DialogProps & { node: Joiner }) {
  const body = { nodeIds: [node.nodeId] }
  return (
    <PlanDialog {...props} title={`Remove ${labelOf(node)}?`} submitLabel="Remove node" name="remove" body={body}>
      <p>It then no longer joins again by itself.</p>
    </PlanDialog>
  )
}

export function HealAfterDialog({ cluster, onDone, onClose }: DialogProps & { cluster: Cluster }) {
  const [text, setText] = useState(formatDurationOrOff(cluster.healAfterMs))
  const { healAfterMsMin: least, healAfterMsMax: most } = ClusterLimits
  const healAfterMs = parseDurationOrOff(text.trim())
  return (
    <Dialog
      title="Change when the cluster heals"
      submitLabel="Change time"
      canSubmit={healAfterMs === 0 || (healAfterMs !== undefined && healAfterMs >= least && healAfterMs <= most)}
      onSubmit={() => changeCluster('heal-after', { healAfterMs }).then(() => onDone('The time is set.'))}
      onClose={onClose}
    >
      <p>A member that is down for this long is evicted, and the other members rebuild its replicas.</p>
      <TextField
        label="Heal after"
        hint={`A duration from ${formatDurationMs(least)} to ${formatDurationMs(most)}, or off.`}
        value={text}
        autocapitalize="off"
        onText={setText}
      />
    </Dialog>
  )
}

export function AddDialog({ cluster, onClose }: DialogProps & { cluster: Cluster }) {
  const peers = cluster.members.slice(0, 3).map(({ address }) => address)
  return (
    <Dialog isWide title="Add a node" onClose={onClose}>
      <p>Start the new node with the options of the other nodes, such as their certificates, and with these:</p>
      <pre class="value">{`sunwise start --data-dir DIR --name NAME --peer HOST:PORT \\\n  --join ${peers.join(',')} --manual-join`}</pre>
      <p>It then appears on this page as a waiting node. No data moves until you add it.</p>
    </Dialog>
  )
}

type ConfirmProps = DialogProps & {
  title: string
  submitLabel: string
  act(): Promise<unknown>
  done: string
  text: string
}

/** Confirms a command that moves no partitions, and so has no plan. */
export function ConfirmDialog({ act, done, text, onDone, ...dialog }: ConfirmProps) {
  return (
    <Dialog {...dialog} onSubmit={() => act().then(() => onDone(done))}>
      <p>{text}</p>
    </Dialog>
  )
}
