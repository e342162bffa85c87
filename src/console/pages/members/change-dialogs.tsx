/** One dialog for each command of `sunwise cluster` that changes members. */

import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { Limits } from '../../../config.ts'
import { getJson } from '../../api.ts'
import { Dialog } from '../../components/dialog.tsx'
import { Field } from '../../components/field.tsx'
import {
  type Cluster,
  changeCluster,
  describeChange,
  type Joiner,
  labelOf,
  type Member,
  nameOf,
  type Plan,
} from './cluster-api.ts'
import { PlanDialog } from './plan-dialog.tsx'

export type DialogProps = { onDone(text: string): void; onClose(): void }
type MemberProps = DialogProps & { member: Member }

type ChangeProps = DialogProps & {
  title: string
  submitLabel: string
  /** The last part of the route. */
  name: string
  body: object
  canStage: boolean
  children: ComponentChildren
}

function ChangeDialog({ name, body, canStage, submitLabel, onDone, children, ...dialog }: ChangeProps) {
  const [wantsStage, setWantsStage] = useState(false)
  const isStaged = canStage && wantsStage
  const submit = async (): Promise<void> => {
    await changeCluster(name, { ...body, mode: isStaged ? 'stage' : 'now' })
    onDone(isStaged ? 'The change is added to the plan.' : 'The change is committed.')
  }
  return (
    <PlanDialog
      {...dialog}
      submitLabel={isStaged ? 'Add to plan' : submitLabel}
      preview={() => changeCluster(name, { ...body, mode: 'preview' })}
      inputs={[name, body]}
      onSubmit={submit}
    >
      {() => (
        <>
          {children}
          {canStage && (
            <label class="check">
              <input type="checkbox" checked={isStaged} onChange={() => setWantsStage(!isStaged)} />
              Only add it to the plan, to commit it with other changes
            </label>
          )}
        </>
      )}
    </PlanDialog>
  )
}

export function JoinDialog({ joiner, ...props }: DialogProps & { joiner: Joiner }) {
  return (
    <ChangeDialog
      {...props}
      title={`Add ${labelOf(joiner)}?`}
      submitLabel="Add node"
      name="join"
      body={{ nodeId: joiner.nodeId }}
      canStage={false}
    >
      <p>It receives its share of the data. The cluster keeps serving meanwhile.</p>
    </ChangeDialog>
  )
}

export function AdjustDialog({ member, ...props }: MemberProps) {
  const [weight, setWeight] = useState(String(member.weight))
  const [zone, setZone] = useState(member.zone)
  const body = { nodeId: member.nodeId, weight: Number(weight), zone }
  return (
    <ChangeDialog
      {...props}
      title={`Adjust ${nameOf(member.nodeId)}`}
      submitLabel="Adjust node"
      name="adjust"
      body={body}
      canStage
    >
      <div class="fields">
        <Field label="Weight" hint="Its share of the data, relative to the others.">
          <input
            type="number"
            step="any"
            value={weight}
            onInput={({ currentTarget }) => setWeight(currentTarget.value)}
          />
        </Field>
        <Field label="Zone" hint="Replicas of a key are spread over zones.">
          <input value={zone} autocapitalize="off" onInput={({ currentTarget }) => setZone(currentTarget.value)} />
        </Field>
      </div>
    </ChangeDialog>
  )
}

/** A node that responds leaves, and hands over its data. One that is down is removed. */
export function RemoveDialog({ member: { nodeId }, isAlive, ...props }: MemberProps & { isAlive: boolean }) {
  const [force, setForce] = useState(false)
  const name = nameOf(nodeId)
  const change = isAlive ? { name: 'leave', body: { nodeId } } : { name: 'remove', body: { nodeId, force } }
  return (
    <ChangeDialog {...props} {...change} title={`Remove ${name}?`} submitLabel="Remove node" canStage={!force}>
      {isAlive ? (
        <p>{name} hands its data over to the other nodes, and then leaves. Keep it running until it has left.</p>
      ) : (
        <>
          <p>{name} is down. Remove it only if it will not come back. Its data is copied from the other replicas.</p>
          <label class="check">
            <input type="checkbox" checked={force} onChange={() => setForce(!force)} />
            Force: remove it at once, even if it has the only copy of some keys
          </label>
        </>
      )}
    </ChangeDialog>
  )
}

export function StayDialog({ member: { nodeId }, ...props }: MemberProps) {
  return (
    <ChangeDialog
      {...props}
      title={`Keep ${nameOf(nodeId)}?`}
      submitLabel="Keep node"
      name="stay"
      body={{ nodeId }}
      canStage={false}
    >
      <p>This cancels its removal. A node that was to replace it leaves instead.</p>
    </ChangeDialog>
  )
}

export function ReplaceDialog({ member, joiners, ...props }: MemberProps & { joiners: readonly Joiner[] }) {
  const [by, setBy] = useState(joiners[0]!.nodeId)
  const body = { nodeId: member.nodeId, by }
  return (
    <ChangeDialog
      {...props}
      title={`Replace ${nameOf(member.nodeId)}?`}
      submitLabel="Replace node"
      name="replace"
      body={body}
      canStage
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
    </ChangeDialog>
  )
}

export function ReplicasDialog({ cluster, ...props }: DialogProps & { cluster: Cluster }) {
  const [replicationFactor, setFactor] = useState(cluster.replicationFactor)
  return (
    <ChangeDialog
      {...props}
      title="Change the number of replicas"
      submitLabel="Change replicas"
      name="replicas"
      body={{ replicationFactor }}
      canStage={false}
    >
      <Field label="Replicas of each key" hint="Applies to all buckets. The cluster keeps serving while data moves.">
        <select value={replicationFactor} onChange={({ currentTarget }) => setFactor(Number(currentTarget.value))}>
          {Array.from({ length: Limits.replicasMax }, (_, index) => (
            <option value={index + 1}>{index + 1}</option>
          ))}
        </select>
      </Field>
    </ChangeDialog>
  )
}

export function CommitDialog({ onDone, onClose }: DialogProps) {
  // The node refuses if the staged changes are no longer those that the dialog shows.
  const commit = async ({ plan }: Plan): Promise<void> => {
    await changeCluster('commit', { plan })
    onDone('The plan is committed.')
  }
  return (
    <PlanDialog
      title="Commit the plan?"
      submitLabel="Commit plan"
      preview={() => getJson('/v1/cluster/plan')}
      inputs={[]}
      onSubmit={commit}
      onClose={onClose}
    >
      {(plan) => (
        <ul class="changes">
          {plan?.changes?.map(describeChange).map((text) => (
            <li key={text}>{text}</li>
          ))}
        </ul>
      )}
    </PlanDialog>
  )
}

export function AddDialog({ cluster, onClose }: DialogProps & { cluster: Cluster }) {
  const peers = cluster.members.slice(0, 3).map(({ address }) => address)
  return (
    <Dialog isWide title="Add a node" onClose={onClose}>
      <p>Start the new node with the options of the other nodes, such as their certificates, and with these:</p>
      <pre class="value">{`sunwise start --data-dir DIR --name NAME --peer HOST:PORT \\\n  --join ${peers.join(',')} --staged`}</pre>
      <p>It then appears on this page as a planned change. No data moves until you have reviewed and committed it.</p>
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
