/** The open key: its value or its siblings, and what its replicas hold. */
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Badge } from '../../components/badge.tsx'
import { Button } from '../../components/button.tsx'
import { Dialog } from '../../components/dialog.tsx'
import { Fact } from '../../components/fact.tsx'
import { Icon } from '../../components/icon.tsx'
import { Notice } from '../../components/notice.tsx'
import { Empty, Loaded } from '../../components/states.tsx'
import { discarding, hasDraft, useHeld } from '../../state/drafts.ts'
import { useLoad } from '../../state/requests.ts'
import { linkTo, navigate, useRoute } from '../../state/router.ts'
import { may } from '../../state/session.ts'
import { confirmWrite, deleteKey, type KeyTarget, type KeyWritten, readKey, type VersionJson } from './key-api.ts'
import { MergingValue } from './merging-value.tsx'
import { Replicas } from './replicas.tsx'
import { Siblings } from './siblings.tsx'
import { useChanges } from './use-changes.ts'
import { ValueEditor } from './value-editor.tsx'
import { ValueView } from './value-view.tsx'

/** What a delete does to writes that the page has not seen. */
const laterWrites = {
  siblings: 'A value that another client has written since then stays.',
  lww: 'The key is not deleted if another client has written it since then.',
  merge: 'Later changes are deleted too, except those that have not reached this site yet.',
}

function StrongFacts({ version: { etag, receipt } }: { version: VersionJson }) {
  return (
    <dl class="value-facts">
      {etag && (
        <Fact name="ETag" isMono>
          {etag}
        </Fact>
      )}
      {receipt && (
        <Fact name="Read">
          {receipt.linearizable ? 'Linearizable' : 'May be old'}, from {receipt.acks} of {receipt.replicas}{' '}
          {receipt.replicas === 1 ? 'replica' : 'replicas'}
        </Fact>
      )}
    </dl>
  )
}

export function KeyView({ target, onChange }: { target: KeyTarget; onChange(): void }) {
  const { params } = useRoute()
  // Raising `round` reads the key again and drops all edits. So a draft is never saved with the
  // context of a later read.
  const [round, setRound] = useState(0)
  const latest = useLoad((signal) => readKey(target, signal), [round])
  /** Counts the changes by others, and the edits in a merging bucket. They read the key again, but keep the forms. */
  const [edits, setEdits] = useState(0)
  const [mode, setMode] = useState<'view' | 'edit' | 'delete'>('view')
  // A read may be under way when the user begins to decide.
  const read = { ...latest, value: useHeld(latest.value, mode === 'delete' || (mode === 'edit' && hasDraft())) }
  const [notice, setNotice] = useState<string>()
  const heading = useRef<HTMLHeadingElement>(null)
  // On a phone this view hides the list, which had the focus. So move the focus to the heading.
  useLayoutEffect(() => void (matchMedia('(max-width: 1000px)').matches && heading.current!.focus()), [])
  const mayWrite = may('write', target.bucket.name)
  const isStrong = target.bucket.consistency === 'strong'
  const isMerging = target.bucket.conflict === 'merge'
  const count = read.value?.values.length
  const editLabel = isMerging ? 'Replace' : 'Edit'
  const isEditing = mayWrite && (mode === 'edit' || (count === 0 && !isMerging && params.new !== undefined))

  // The view follows the key, except while the user decides something about the values that it shows.
  const changes = useChanges(target)
  const isLive = mode === 'view' && !isEditing && !read.isLoading && (count ?? 0) <= 1
  const shownChanges = useRef(0)
  useEffect(() => {
    if (!isLive || shownChanges.current === changes) return
    shownChanges.current = changes
    read.reload()
    setEdits((last) => last + 1)
  }, [changes, isLive])

  const close = (): void => {
    setMode('view')
    if (params.new) navigate(linkTo('keys', { ...params, new: undefined }), { replace: true })
    heading.current?.focus()
  }
  const reload = (text?: string): void => {
    close()
    setNotice(text)
    setRound((last) => last + 1)
    onChange()
  }
  const onSaved = (written: KeyWritten): void => {
    if (!written.keepsOther || written.isDegraded) confirmWrite('The value is saved.', written)
    reload(written.keepsOther ? 'Your value is saved. Their write is kept beside it.' : undefined)
  }
  const onEdited = (): void => {
    read.reload()
    setEdits((last) => last + 1)
    onChange()
  }
  const remove = async (): Promise<void> => {
    const written = await deleteKey(target, read.value!)
    if (!written.keepsOther) confirmWrite('The key is deleted.', written)
    reload(written.keepsOther ? 'Their value was not deleted.' : undefined)
  }
  const content = (version: VersionJson) => {
    const props = { target, version, onSaved, onReload: () => reload() }
    if (version.values.length > 1) return <Siblings {...props} mayWrite={mayWrite} />
    if (isEditing) return <ValueEditor key={version.etag} {...props} onCancel={close} />
    if (isMerging && (mayWrite || count === 1))
      return <MergingValue target={target} value={version.values[0]} mayWrite={mayWrite} onChanged={onEdited} />
    if (version.values.length === 1) return <ValueView value={version.values[0]!} name={target.key} />
    const action = mayWrite && <Button onClick={() => setMode('edit')}>Write a value</Button>
    return (
      <Empty icon="key" title="This key has no value" action={action}>
        It was deleted, has expired, or was never written.
      </Empty>
    )
  }
  return (
    <div class="stack">
      <a class="back" href={linkTo('keys', { ...params, key: undefined, new: undefined })}>
        <Icon name="left" />
        All keys
      </a>
      <section class="card key-view">
        <header class="card-header">
          <div class="row">
            <h2 ref={heading} class="mono" tabIndex={-1}>
              {target.key}
            </h2>
            {count! > 1 && <Badge tone="warning">{count} siblings</Badge>}
            {isStrong && <Badge>strong</Badge>}
            {isMerging && <Badge>merging</Badge>}
            {!mayWrite && <Badge>read only</Badge>}
          </div>
          {!isEditing && (
            <div class="row">
              <Button isSmall kind="quiet" icon="refresh" label="Reload" onClick={discarding(reload)} />
              {mayWrite && (count === 1 || (isMerging && count === 0)) && (
                <Button isSmall icon="edit" onClick={discarding(() => setMode('edit'))}>
                  {count === 0 ? 'Write a value' : editLabel}
                </Button>
              )}
              {mayWrite && count! > 0 && (
                <Button isSmall icon="trash" onClick={() => setMode('delete')}>
                  Delete
                </Button>
              )}
            </div>
          )}
        </header>
        <div class="card-body stack">
          <div class="announcement" role="status">
            {notice && (
              <Notice tone="warning" title="Another client wrote this key meanwhile">
                {notice}
              </Notice>
            )}
          </div>
          <Loaded key={round} load={read}>
            {content}
          </Loaded>
          {isStrong && !isEditing && read.value && <StrongFacts version={read.value} />}
        </div>
      </section>
      <Replicas target={target} round={round + edits} />
      {mode === 'delete' && (
        <Dialog title="Delete this key?" submitLabel="Delete key" isDangerous onSubmit={remove} onClose={close}>
          <p class="value mono">{target.key}</p>
          <p>
            This deletes {count === 1 ? 'the value' : `all ${count} siblings`} that you see, and cannot be undone.{' '}
            {laterWrites[target.bucket.conflict]}
          </p>
        </Dialog>
      )}
    </div>
  )
}
