/** Edits a value, and saves it in place of the values that were read. */
import type { ComponentChildren } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Button } from '../../components/button.tsx'
import { Field, TextField } from '../../components/field.tsx'
import { Form, SubmitButton } from '../../components/form.tsx'
import { ErrorNotice, Notice } from '../../components/notice.tsx'
import { formatBytes, formatDateTime } from '../../format.ts'
import { discarding } from '../../state/drafts.ts'
import { useAction } from '../../state/requests.ts'
import { sizeLimitsOf } from '../buckets/guarantees.ts'
import type { Bytes } from './bytes.ts'
import { draftOf, editableBytesMax, editFormatsOf, type Format, parseDraft } from './formats.ts'
import {
  hasChanged,
  isPreconditionFailure,
  type KeyTarget,
  keepsSiblings,
  type LoadedValue,
  type VersionJson,
  writeKey,
} from './key-api.ts'
import { FormatChoice } from './value-view.tsx'

export type Draft = { readonly format: Format; readonly text: string }

/** What every view of an open key gets. */
export type KeyProps = {
  target: KeyTarget
  version: VersionJson
  /** `hasSiblings`: another write came between the read and this one. */
  onSaved(hasSiblings: boolean): void
  onReload(): void
}

const changePollMs = 3000

/** Returns whether the key has changed since `version` was read, and a function to report that. */
function useChanged(target: KeyTarget, version: VersionJson): [boolean, () => void] {
  const [stale, setStale] = useState<VersionJson>()
  useEffect(() => {
    if (stale === version) return
    let isWaiting = false
    const timer = setInterval(async () => {
      if (isWaiting || document.hidden) return
      isWaiting = true
      // This is only an early warning. The save reports its own errors.
      if (await hasChanged(target, version).catch(() => false)) setStale(version)
      isWaiting = false
    }, changePollMs)
    return () => clearInterval(timer)
  }, [version, stale])
  return [stale === version, () => setStale(version)]
}

type FormProps = KeyProps & {
  /** The content type and the expiry that the form proposes. */
  base: LoadedValue
  submitLabel: string
  /** Returns the bytes to save, or why there are none. */
  toBytes(): Bytes | string
  onCancel?(): void
  children: ComponentChildren
}

export function ValueForm({ target, version, base, submitLabel, toBytes, children, ...on }: FormProps) {
  const isNew = version.values.length === 0
  const [typedType, setContentType] = useState<string>()
  const contentType = typedType ?? base.contentType
  const [expiry, setExpiry] = useState('keep')
  const [ttl, setTtl] = useState('1h')
  const [isChanged, markChanged] = useChanged(target, version)
  const overwrites = isChanged && !keepsSiblings(target.bucket)
  const chosenTtl = (): string | undefined => {
    if (expiry === 'ttl') return ttl.trim()
    if (expiry === 'never') return 'none'
    return isNew ? '' : undefined
  }
  const save = async (): Promise<void> => {
    const bytes = toBytes()
    if (typeof bytes === 'string') throw new Error(bytes)
    const value = { ...base, bytes, contentType: contentType.trim(), ttl: chosenTtl() }
    try {
      on.onSaved(await writeKey(target, overwrites ? undefined : version, value))
    } catch (error) {
      if (!isPreconditionFailure(error)) throw error
      markChanged()
      throw new Error('The value was not saved, because the key has changed')
    }
  }
  const kept = isNew
    ? target.bucket.ttl && `After ${target.bucket.ttl}, as the bucket says`
    : base.expiresAtMs && formatDateTime(base.expiresAtMs)
  const effect = overwrites ? 'Saving overwrites that write.' : 'Saving keeps that write, as a sibling of yours.'
  const buttons = (
    <>
      <SubmitButton kind={overwrites ? 'danger' : 'primary'}>{overwrites ? 'Overwrite' : submitLabel}</SubmitButton>
      {on.onCancel && <Button onClick={discarding(on.onCancel)}>Cancel</Button>}
    </>
  )
  return (
    <Form class="stack" onSubmit={save} buttons={buttons}>
      {children}
      <div class="fields">
        <TextField
          label="Content type"
          value={contentType}
          pattern="[ -~]*"
          spellcheck={false}
          onText={setContentType}
        />
        <Field label="Expires">
          <select value={expiry} onChange={({ currentTarget }) => setExpiry(currentTarget.value)}>
            <option value="keep">{kept || 'Never'}</option>
            {kept && <option value="never">Never</option>}
            <option value="ttl">After a time…</option>
          </select>
        </Field>
        {expiry === 'ttl' && (
          <TextField label="Time to live" hint="Such as 30s, 15m, 2h or 7d." required value={ttl} onText={setTtl} />
        )}
      </div>
      <div class="announcement" role="status">
        {isChanged && (
          <Notice tone="warning" title="Another client has changed this key since you opened it">
            <p>{effect}</p>
            <Button isSmall onClick={on.onReload}>
              Discard my edits and reload
            </Button>
          </Notice>
        )}
      </div>
    </Form>
  )
}

type AreaProps = { label: string; text: string; takesFocus?: boolean; onInput(text: string): void }

export function DraftArea({ label, text, takesFocus, onInput }: AreaProps) {
  const area = useRef<HTMLTextAreaElement>(null)
  useLayoutEffect(() => void (takesFocus && area.current!.focus()), [])
  return (
    <textarea
      ref={area}
      class="draft mono"
      aria-label={label}
      rows={Math.max(4, text.split('\n', 18).length)}
      autocapitalize="off"
      spellcheck={false}
      value={text}
      onInput={({ currentTarget }) => onInput(currentTarget.value)}
    />
  )
}

const newTypes = { json: 'application/json', text: 'text/plain; charset=utf-8', hex: 'application/octet-stream' }

/** Returns undefined for a value that is too large to edit. */
function firstDraftOf(bytes: Bytes): Draft | undefined {
  if (bytes.length > editableBytesMax) return undefined
  const format = editFormatsOf([bytes])[0]!
  return { format, text: draftOf(bytes, format) }
}

/** Edits the value of a key without siblings, or creates the value of a new key. */
export function ValueEditor(props: KeyProps & { onCancel(): void }) {
  const stored = props.version.values[0]
  const [source, setSource] = useState(stored?.bytes ?? new Uint8Array())
  const [draft, setDraft] = useState(() => firstDraftOf(source))
  /** The type of the loaded file, if the browser knows it. */
  const [fileType, setFileType] = useState('')
  const toBytes = (): Bytes | string => (draft ? parseDraft(draft.text, draft.format, source) : source)
  const convert = useAction(async (input: Format | File) => {
    if (input instanceof File) {
      const valueBytesMax = sizeLimitsOf(props.target.bucket).put
      if (input.size > valueBytesMax) throw new Error(`This bucket takes at most ${formatBytes(valueBytesMax)}`)
      const bytes = new Uint8Array(await input.arrayBuffer())
      setSource(bytes)
      setFileType(input.type)
      return setDraft(firstDraftOf(bytes))
    }
    if (draft!.text === '') return setDraft({ format: input, text: '' })
    const bytes = toBytes()
    if (typeof bytes === 'string') throw new Error(bytes)
    if (!editFormatsOf([bytes]).includes(input))
      throw new Error(`This value cannot be edited as ${input === 'json' ? 'JSON' : 'text'}`)
    setSource(bytes)
    setDraft({ format: input, text: draftOf(bytes, input) })
  })
  const contentType = fileType || (stored?.contentType ?? newTypes[draft?.format ?? 'hex'])
  const base = { bytes: source, ...stored, contentType }
  return (
    <ValueForm {...props} base={base} submitLabel="Save" toBytes={toBytes}>
      <div class="value-bar">
        {draft ? (
          <FormatChoice formats={['json', 'text', 'hex']} value={draft.format} onChange={convert.run} />
        ) : (
          <span />
        )}
        <label class="button small">
          Load from a file
          <input
            type="file"
            class="visually-hidden"
            onChange={({ currentTarget: { files } }) => files?.[0] && convert.run(files[0])}
          />
        </label>
      </div>
      <ErrorNotice error={convert.error} />
      {draft ? (
        <DraftArea takesFocus label="Value" text={draft.text} onInput={(text) => setDraft({ ...draft, text })} />
      ) : (
        <Notice title={`This value of ${formatBytes(source.length)} is too large to edit here`}>
          You can load another one from a file, and change the content type and the expiry.
        </Notice>
      )}
    </ValueForm>
  )
}
