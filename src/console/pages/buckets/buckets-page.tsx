import { useState } from 'preact/hooks'
import { builtInBucketNames } from '../../../model/names.ts'
import { sendJson } from '../../api.ts'
import { Badge } from '../../components/badge.tsx'
import { Button } from '../../components/button.tsx'
import { Dialog } from '../../components/dialog.tsx'
import { TextField } from '../../components/field.tsx'
import { Notice } from '../../components/notice.tsx'
import { Page } from '../../components/page.tsx'
import { Loaded } from '../../components/states.tsx'
import { type DialogProps, type OpenDialog, useDialog } from '../../components/use-dialog.ts'
import { formatBytes, plural } from '../../format.ts'
import { useLoad } from '../../state/requests.ts'
import { linkTo } from '../../state/router.ts'
import { may } from '../../state/session.ts'
import { useStatus } from '../../state/status.ts'
import { listBuckets } from './bucket-api.ts'
import { BucketDialog } from './bucket-dialog.tsx'
import { GuaranteeList } from './guarantee-list.tsx'
import { type BucketJson, sizeLimitsOf } from './guarantees.ts'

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
  const { name, consistency, r, w, conflict, nonAtomicMulti, nonExclusiveNx } = bucket
  const { put, edit } = sizeLimitsOf(bucket)
  const sizes = [`values up to ${formatBytes(edit)}`, ...(put > edit ? [`a put up to ${formatBytes(put)}`] : [])]
  const writes = consistency === 'strong' ? [] : [`w = ${w}`, conflict]
  const properties = [consistency, `r = ${r}`, ...writes, ...(nonAtomicMulti ? ['non-atomic MULTI'] : [])]
  if (nonExclusiveNx) properties.push('non-exclusive SET NX')
  const openEdit = () => open((props) => <BucketDialog {...props} before={bucket} />)
  const openDelete = () => open((props) => <DeleteDialog {...props} name={name} />)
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
          {[...properties, ...sizes].map((text) => (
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

function DeleteDialog({ name, onDone, onClose }: DialogProps & { name: string }) {
  const [typed, setTyped] = useState('')
  const remove = async (): Promise<void> => {
    await sendJson('DELETE', `/v1/buckets/${name}`)
    onDone(`The bucket ${name} is deleted.`)
  }
  return (
    <Dialog
      isDangerous
      title={`Delete the bucket ${name}?`}
      submitLabel="Delete bucket"
      canSubmit={typed === name}
      onSubmit={remove}
      onClose={onClose}
    >
      <Notice tone="warning" title="All its keys are deleted, on every node">
        Only a backup can bring them back. Requests for this bucket fail from then on.
      </Notice>
      <TextField label="Type the name of the bucket to confirm" value={typed} autocapitalize="off" onText={setTyped} />
    </Dialog>
  )
}
