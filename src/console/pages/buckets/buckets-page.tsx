import { useState } from 'preact/hooks'
import type { BucketJson } from '../../../cluster/metadata-documents.ts'
import { builtInBucketNames } from '../../../model/names.ts'
import { sendJson } from '../../api.ts'
import { Badge } from '../../components/badge.tsx'
import { Button } from '../../components/button.tsx'
import { useSeen } from '../../components/conditions.ts'
import { Dialog } from '../../components/dialog.tsx'
import { TextField } from '../../components/field.tsx'
import { FieldError } from '../../components/form.tsx'
import { Notice } from '../../components/notice.tsx'
import { Page } from '../../components/page.tsx'
import { Loaded } from '../../components/states.tsx'
import { type DialogProps, type OpenDialog, useDialog } from '../../components/use-dialog.ts'
import { formatBytes, plural } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { linkTo } from '../../state/router.ts'
import { may } from '../../state/session.ts'
import { useStatus } from '../../state/status.ts'
import { bucketKind, listBuckets, summaryOf } from './bucket-api.ts'
import { BucketDialog } from './bucket-dialog.tsx'
import { GuaranteeList } from './guarantee-list.tsx'

export function BucketsPage() {
  const buckets = useLoad(listBuckets, [], { isLive: true })
  const [dialog, open] = useDialog(buckets.reload)
  const create = may('admin') && (
    <Button kind="primary" icon="plus" onClick={() => open((props) => <BucketDialog {...props} />)}>
      New bucket
    </Button>
  )
  return (
    <Page title="Buckets" description="Sets of keys, and what each of them guarantees." actions={create}>
      <Loaded load={buckets}>
        {(all) => (
          <div class="buckets">
            {all.map((bucket) => (
              <BucketCard key={bucket.name} bucket={bucket} open={open} />
            ))}
          </div>
        )}
      </Loaded>
      {dialog}
    </Page>
  )
}

function BucketCard({ bucket, open }: { bucket: BucketJson; open(dialog: OpenDialog): void }) {
  const { name } = bucket
  const openEdit = () => open((props) => <BucketDialog {...props} before={bucket} />)
  const openDelete = () => open((props) => <DeleteDialog {...props} bucket={bucket} />)
  return (
    <section class="card" aria-label={name}>
      <header class="card-header">
        <h2>{name}</h2>
        <div class="row">
          {may('read', name) && (
            <a class="button small" href={linkTo('keys', { bucket: name })}>
              Keys
            </a>
          )}
          {may('admin', name) && <Button isSmall icon="edit" label={`Edit ${name}`} onClick={openEdit} />}
          {may('admin', name) && !builtInBucketNames.includes(name) && (
            <Button isSmall icon="trash" label={`Delete ${name}`} onClick={openDelete} />
          )}
        </div>
      </header>
      <div class="card-body stack">
        <BucketSize name={name} />
        <div class="row">
          {summaryOf(bucket).map((text) => (
            <Badge key={text}>{text}</Badge>
          ))}
        </div>
        <GuaranteeList bucket={bucket} />
      </div>
    </section>
  )
}

function BucketSize({ name }: { name: string }) {
  const size = useStatus()?.buckets.find((each) => each.name === name)
  return (
    <p class="figures">
      <strong>{size === undefined ? '–' : `${plural(size.keys, 'key')} · ${formatBytes(size.bytes)}`}</strong>{' '}
      <small class="muted">estimated, without replicas</small>
    </p>
  )
}

function DeleteDialog({ bucket, onDone, onClose }: DialogProps & { bucket: BucketJson }) {
  const { name } = bucket
  const { ifSeen } = useSeen(bucketKind, bucket)
  const label = 'Type the name of the bucket to confirm'
  const [typed, setTyped] = useState('')
  const remove = async (): Promise<void> => {
    if (typed.trim() !== name) throw new FieldError(label, `Type ${name} to delete this bucket`)
    await ifSeen((condition) => sendJson('DELETE', `/v1/buckets/${name}`, undefined, condition))
    onDone(`The bucket ${name} is deleted.`)
  }
  return (
    <Dialog
      isDangerous
      title={`Delete the bucket ${name}?`}
      submitLabel="Delete bucket"
      onSubmit={remove}
      onClose={onClose}
    >
      <Notice tone="warning" title="All its keys are deleted, on every node">
        Only a backup can bring them back. Requests for this bucket fail from then on.
      </Notice>
      <TextField label={label} value={typed} autocapitalize="off" onText={setTyped} />
    </Dialog>
  )
}
