/** The list of keys beside the open key. The address has the bucket, the prefix, the page and the key. */
import { useMemo, useState } from 'preact/hooks'
import type { BucketJson } from '../../../cluster/metadata-documents.ts'
import { Limits } from '../../../config.ts'
import { Button } from '../../components/button.tsx'
import { Dialog } from '../../components/dialog.tsx'
import { TextField, verbatim } from '../../components/field.tsx'
import { FieldError } from '../../components/form.tsx'
import { Notice } from '../../components/notice.tsx'
import { Card, Page } from '../../components/page.tsx'
import { Empty, Loaded } from '../../components/states.tsx'
import { hasDraft, useHeld } from '../../state/drafts.ts'
import { useLoad } from '../../state/requests.ts'
import { linkTo, navigate, useRoute } from '../../state/router.ts'
import { currentUser, may } from '../../state/session.ts'
import { listBuckets } from '../buckets/bucket-api.ts'
import { formatKey, parseKey } from './bytes.ts'
import { readETag } from './key-api.ts'
import { KeyList } from './key-list.tsx'
import { KeyView } from './key-view.tsx'

export function KeysPage() {
  const buckets = useLoad(listBuckets, [], { isLive: true })
  // Large siblings are slow to render, so a poll that brings no change renders nothing.
  const etags = buckets.value?.map(({ etag }) => etag).join()
  const browser = useMemo(() => buckets.value && <KeyBrowser buckets={buckets.value} />, [etags, currentUser()])
  return <Loaded load={buckets}>{() => browser}</Loaded>
}

function KeyBrowser({ buckets }: { buckets: readonly BucketJson[] }) {
  const { params } = useRoute()
  const [changes, setChanges] = useState(0)
  const [isCreating, setCreating] = useState(false)
  const [first] = useState(buckets.find((each) => each.name === 'default') ?? buckets[0])
  const name = params.bucket ?? first?.name
  const listed = buckets.find((each) => each.name === name)
  const bucket = useHeld(listed, listed === undefined && hasDraft())
  const key = params.key && formatKey(parseKey(params.key))
  const actions = (
    <>
      <label class="row muted">
        Bucket
        <select
          class="bucket-choice"
          value={name}
          onChange={({ currentTarget }) => {
            navigate(linkTo('keys', { bucket: currentTarget.value }))
            // The address decides, because the user may choose to keep a draft.
            currentTarget.value = name ?? ''
          }}
        >
          {buckets.map((each) => (
            <option key={each.name}>{each.name}</option>
          ))}
        </select>
      </label>
      {bucket && may('write', name) && (
        <Button kind="primary" icon="plus" onClick={() => setCreating(true)}>
          New key
        </Button>
      )}
    </>
  )
  return (
    <Page title="Keys" description="Browse values, edit them, and resolve conflicts." actions={actions}>
      {bucket !== listed && (
        <Notice tone="warning" title="This bucket was deleted, or you have lost your role in it">
          What you have typed cannot be saved there.
        </Notice>
      )}
      {bucket === undefined ? (
        <Card>
          <Empty icon="bucket" title="There is no such bucket">
            Its name is misspelled, it was deleted, or you have no role in it.
          </Empty>
        </Card>
      ) : (
        <div class={key ? 'key-browser has-key' : 'key-browser'}>
          <KeyList key={name} bucket={bucket.name} selected={key} changes={changes} />
          {key ? (
            <KeyView
              key={`${name}/${key}`}
              target={{ bucket, key }}
              onChange={() => setChanges((count) => count + 1)}
            />
          ) : (
            <Card>
              <Empty icon="key" title="Select a key">
                Its value, its expiry and its replicas appear here.
              </Empty>
            </Card>
          )}
        </div>
      )}
      {isCreating && bucket && <NewKeyDialog bucket={bucket} onClose={() => setCreating(false)} />}
    </Page>
  )
}

function NewKeyDialog({ bucket, onClose }: { bucket: BucketJson; onClose(): void }) {
  const { params } = useRoute()
  const [key, setKey] = useState(params.prefix ?? '')
  const open = async (): Promise<void> => {
    if ((await readETag({ bucket, key })) !== null)
      throw new FieldError('Key', 'This key has a value already. Open it from the list to change it')
    navigate(linkTo('keys', { ...params, key, new: '1' }))
    onClose()
  }
  return (
    <Dialog title="New key" submitLabel="Continue" canSubmit={key !== ''} onSubmit={open} onClose={onClose}>
      <TextField
        label="Key"
        hint={'Write any byte as \\xff, and a backslash as \\\\.'}
        class="mono"
        problem={parseKey(key).length > Limits.keyBytesMax && `A key has at most ${Limits.keyBytesMax} bytes`}
        value={key}
        {...verbatim}
        onText={setKey}
      />
    </Dialog>
  )
}
