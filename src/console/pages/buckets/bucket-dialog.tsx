/** Creates or changes a bucket, and shows what it will guarantee while the user chooses. */

import { useState } from 'preact/hooks'
import type { BucketJson } from '../../../cluster/metadata-documents.ts'
import { BucketLimits, Limits } from '../../../config.ts'
import { bucketNameRule, isBucketName, levelNames } from '../../../model/names.ts'
import { getJson, sendJson } from '../../api.ts'
import { ifNew, type Send, useSeen } from '../../components/conditions.ts'
import { Dialog } from '../../components/dialog.tsx'
import { Field, TextField } from '../../components/field.tsx'
import type { DialogProps } from '../../components/use-dialog.ts'
import { formatBytes } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { useStatus } from '../../state/status.ts'
import { bucketKind } from './bucket-api.ts'
import { GuaranteeList } from './guarantee-list.tsx'
import { ttlOf, ttlProblem } from './ttl.ts'

const defaults: BucketJson = {
  name: '',
  etag: '',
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
  const { seen, ifSeen } = useSeen(bucketKind, before ?? defaults)
  // The user's inputs are kept apart, so that they outlast a change of `seen`.
  const [edits, setEdits] = useState<Partial<BucketJson>>({})
  const [ttl = seen.ttl ?? '', setTtl] = useState<string>()
  const [largest = String(seen.valueBytesMax || ''), setLargest] = useState<string>()
  const limits = useLoad((signal) => getJson<{ valueBytesMax: number }>('/v1/limits', { signal }), []).value
  const bytesMax = limits?.valueBytesMax ?? Limits.valueBytesMax
  const chosen = { ...seen, ...edits }
  const isStrong = chosen.consistency === 'strong'
  const isMerging = !isStrong && chosen.conflict === 'merge'
  const bucket: BucketJson = {
    ...chosen,
    ...(isStrong && { ...strong, r: chosen.r === 'one' ? 'one' : 'quorum' }),
    ...(!ttlProblem(ttl) && { ttl: ['', 'none'].includes(ttlOf(ttl)) ? null : ttlOf(ttl) }),
    valueBytesMax: Number(largest),
    nonExclusiveNx: isMerging && chosen.nonExclusiveNx,
  }
  const isLargestValid = largest === '' || (/^\s*[1-9]\d*\s*$/.test(largest) && bucket.valueBytesMax <= bytesMax)
  const { name, ...properties } = bucket
  // Sending all properties would store the server's current size limit as the bucket's own.
  const changes = Object.entries(properties)
    .filter(([property, value]) => value !== seen[property as keyof BucketJson])
    .map(([property, value]) => [property, value === 0 ? null : value])
  const save = async (): Promise<void> => {
    const put: Send<void> = (condition) =>
      sendJson('PUT', `/v1/buckets/${name}`, Object.fromEntries(changes), condition)
    await (before ? ifSeen(put) : ifNew('bucket', put))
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
      onChange={({ currentTarget }) => setEdits({ ...edits, [property]: options[Number(currentTarget.value)] })}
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
      canSubmit={!before || changes.length > 0 || ttlProblem(ttl) !== undefined}
      onSubmit={save}
      onClose={onClose}
    >
      {before === undefined && (
        <TextField
          label="Name"
          required
          value={name}
          problem={name !== '' && !isBucketName(name) && `A name has ${bucketNameRule}`}
          autocapitalize="off"
          onText={(name) => setEdits({ ...edits, name })}
        />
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
          value={ttl}
          problem={ttlProblem(ttl)}
          onText={setTtl}
        />
        <TextField
          label="Largest value, in bytes"
          hint={bucket.conflict === 'merge' ? mergingSizes : undefined}
          inputMode="numeric"
          placeholder="As the server"
          value={largest}
          problem={!isLargestValid && `Enter a whole number from 1 to ${bytesMax}, or nothing`}
          onText={setLargest}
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
        <GuaranteeList bucket={bucket} before={before && seen} />
      </section>
    </Dialog>
  )
}
