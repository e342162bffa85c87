/** Creates or changes a bucket, and shows what it will guarantee while the user chooses. */

import { useState } from 'preact/hooks'
import { BucketLimits, Limits } from '../../../config.ts'
import { bucketNameRule, isBucketName, levelNames } from '../../../model/names.ts'
import { request, sendJson } from '../../api.ts'
import { Dialog } from '../../components/dialog.tsx'
import { Field, TextField } from '../../components/field.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { formatBytes } from '../../format.ts'
import { useStatus } from '../../state/status.ts'
import { GuaranteeList } from './guarantee-list.tsx'
import type { BucketJson } from './guarantees.ts'

const defaults: BucketJson = {
  name: '',
  consistency: 'available',
  r: 'prefer-quorum',
  w: 'prefer-quorum',
  conflict: 'siblings',
  durability: null,
  ttl: null,
  valueBytesMax: 0,
  nonAtomicMulti: false,
  nonExclusiveNx: false,
}

/** A strong bucket allows no other values of these properties, except `r: 'one'`. */
const strong = { r: 'quorum', w: 'quorum', conflict: 'siblings', durability: 'sync' } as const
const immutable: readonly (keyof BucketJson)[] = ['consistency', 'conflict']

const mergingSizes = `Edits stop at ${formatBytes(BucketLimits.mergingValueBytesMax)}, and puts at ${formatBytes(BucketLimits.mergingPutBytesMax)}.`

type Props = DialogProps & { before?: BucketJson }

const countsUpTo = (length: number): number[] => Array.from({ length }, (_, index) => index + 1)

export function BucketDialog({ before, onDone, onClose }: Props) {
  const [chosen, setBucket] = useState(before ?? defaults)
  const isStrong = chosen.consistency === 'strong'
  const isMerging = !isStrong && chosen.conflict === 'merge'
  const bucket: BucketJson = {
    ...chosen,
    ...(isStrong && { ...strong, r: chosen.r === 'one' ? 'one' : 'quorum' }),
    nonExclusiveNx: isMerging && chosen.nonExclusiveNx,
  }
  const { name, ...properties } = bucket
  // Send only the changed properties. Sending the others would undo a concurrent change, and would
  // store the server's current size limit as the bucket's own.
  const changes = Object.entries(properties).filter(
    ([property, value]) => value !== 0 && value !== (before ?? defaults)[property as keyof BucketJson],
  )
  const save = async (): Promise<void> => {
    if (!isBucketName(name)) throw new Error(`The name of a bucket is ${bucketNameRule}`)
    // The same request creates a bucket and changes one.
    const path = `/v1/buckets/${name}`
    if (before === undefined && (await request('GET', path, { allow: [404] })).ok)
      throw new Error(`The bucket ${name} exists already`)
    await sendJson('PUT', path, Object.fromEntries(changes))
    onDone(`The bucket ${name} is ${before ? 'changed' : 'created'}.`)
  }
  const choice = <Name extends keyof BucketJson>(
    property: Name,
    options: readonly BucketJson[Name][],
    texts?: readonly string[],
  ) => (
    <select
      disabled={before !== undefined && immutable.includes(property)}
      value={options.indexOf(bucket[property])}
      onChange={({ currentTarget }) => setBucket({ ...chosen, [property]: options[Number(currentTarget.value)] })}
    >
      {options.map((option, at) => (
        <option value={at}>{texts?.[at] ?? String(option)}</option>
      ))}
    </select>
  )
  const replicationFactor = useStatus()?.replicationFactor ?? Limits.replicationFactorDefault
  const levels = [...levelNames, ...countsUpTo(replicationFactor)] as const
  return (
    <Dialog
      isWide
      title={before ? `Edit the bucket ${name}` : 'New bucket'}
      submitLabel={before ? 'Save changes' : 'Create bucket'}
      canSubmit={before ? changes.length > 0 : name !== ''}
      onSubmit={save}
      onClose={onClose}
    >
      {before === undefined && (
        <TextField label="Name" value={name} autocapitalize="off" onText={(name) => setBucket({ ...chosen, name })} />
      )}
      <div class="fields">
        <Field label="Consistency" hint="Cannot change later.">
          {choice('consistency', ['available', 'strong'], ['Available', 'Strong'])}
        </Field>
        <Field label="Read level (r)">{choice('r', isStrong ? ['one', 'quorum'] : levels)}</Field>
        {!isStrong && (
          <>
            <Field label="Write level (w)">{choice('w', levels)}</Field>
            <Field label="Concurrent writes" hint="Cannot change later.">
              {choice('conflict', ['siblings', 'lww', 'merge'], ['Keep siblings', 'Last write wins', 'Merge'])}
            </Field>
            <Field label="Durability">
              {choice('durability', [null, 'sync', 'interval', 'os'], ['As the server'])}
            </Field>
          </>
        )}
        <TextField
          label="Time to live"
          placeholder="None, or 30s, 2h, 7d"
          value={bucket.ttl ?? ''}
          onText={(text) => setBucket({ ...chosen, ttl: text.trim() || null })}
        />
        <TextField
          label="Largest value, in bytes"
          hint={bucket.conflict === 'merge' ? mergingSizes : undefined}
          type="number"
          min={1}
          placeholder="As the server"
          required={before !== undefined}
          value={bucket.valueBytesMax || ''}
          onText={(text) => setBucket({ ...chosen, valueBytesMax: Number(text) })}
        />
        <Field label="Redis MULTI, MSET and RENAME across slots">
          {choice('nonAtomicMulti', [false, true], ['Refuse', 'Run step by step'])}
        </Field>
        {isMerging && (
          <Field label="Redis SET NX">
            {choice('nonExclusiveNx', [false, true], ['Refuse', 'Allow, but not as a lock'])}
          </Field>
        )}
      </div>
      <section class="outcome stack" aria-live="polite">
        <h3>What this bucket will guarantee</h3>
        <GuaranteeList bucket={bucket} before={before} />
      </section>
    </Dialog>
  )
}
