/** Edits a value as JSON, text or hex, or takes it from a file. */
import { useRef, useState } from 'preact/hooks'
import { ErrorNotice, Notice } from '../../components/notice.tsx'
import { formatBytes } from '../../format.ts'
import { mayDiscard } from '../../state/drafts.ts'
import { useAction } from '../../state/requests.ts'
import { sizeLimitsOf } from '../buckets/guarantees.ts'
import { type Bytes, utf8Of } from './bytes.ts'
import {
  draftOf,
  editableBytesMax,
  editFormatsOf,
  type Format,
  firstFormatOf,
  formatsOf,
  parseDraft,
} from './formats.ts'
import { DraftArea, type KeyProps, ValueForm } from './value-form.tsx'
import { FormatChoice } from './value-view.tsx'

type Draft = { readonly format: Format; readonly text: string }

const newTypes = { json: 'application/json', text: 'text/plain; charset=utf-8', hex: 'application/octet-stream' }

/** Returns undefined for a value that is too large to edit. */
function firstDraftOf(bytes: Bytes, contentType: string): Draft | undefined {
  if (bytes.length > editableBytesMax) return undefined
  const format = firstFormatOf(editFormatsOf([bytes]), contentType)
  return { format, text: draftOf(bytes, format) }
}

/** Edits the value of a key without siblings, or creates the value of a new key. */
export function ValueEditor(props: KeyProps & { onCancel(): void }) {
  const stored = props.version.values[0]
  const [source, setSource] = useState(stored?.bytes ?? new Uint8Array())
  const [draft, setDraft] = useState(() => firstDraftOf(source, stored?.contentType ?? ''))
  /** The type of the loaded file, if the browser knows it. */
  const [fileType, setFileType] = useState('')
  const toBytes = (): Bytes | string => (draft ? parseDraft(draft.text, draft.format, source) : source)
  const area = useRef<HTMLDivElement>(null)
  const load = useAction(async (input: HTMLInputElement) => {
    const file = input.files![0]
    if (file === undefined) return
    const valueBytesMax = sizeLimitsOf(props.target.bucket).put
    const isTooLarge = file.size > valueBytesMax
    // Otherwise the choice of the same file would not be a change.
    if (isTooLarge || !(await mayDiscard(area.current!))) input.value = ''
    if (isTooLarge) throw new Error(`This bucket takes at most ${formatBytes(valueBytesMax)}`)
    if (input.value === '') return
    const bytes = new Uint8Array(await file.arrayBuffer())
    setSource(bytes)
    setFileType(file.type)
    setDraft(firstDraftOf(bytes, file.type || (stored?.contentType ?? '')))
  })
  const convert = useAction((format: Format) => {
    const { text } = draft!
    const bytes = toBytes()
    // Any draft of JSON is text, and any text may become JSON.
    const isSameText = format !== 'hex' && draft!.format !== 'hex'
    if (text === '' || (isSameText && !formatsOf([utf8Of(text)]).includes('json'))) return setDraft({ format, text })
    if (typeof bytes === 'string') throw new Error(bytes)
    if (!editFormatsOf([bytes]).includes(format))
      throw new Error(`This value cannot be edited as ${format === 'json' ? 'JSON' : 'text'}`)
    setSource(bytes)
    setDraft({ format, text: draftOf(bytes, format) })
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
          <input type="file" class="visually-hidden" onChange={({ currentTarget }) => load.run(currentTarget)} />
        </label>
      </div>
      <ErrorNotice error={load.error ?? convert.error} />
      <div ref={area} class="stack">
        {draft ? (
          <DraftArea takesFocus label="Value" text={draft.text} onInput={(text) => setDraft({ ...draft, text })} />
        ) : (
          <Notice title={`This value of ${formatBytes(source.length)} is too large to edit here`}>
            You can load another one from a file, and change the content type and the expiry.
          </Notice>
        )}
      </div>
    </ValueForm>
  )
}
