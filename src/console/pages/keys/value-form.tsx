/** Saves a value in place of the values that the user has seen. */
import type { ComponentChildren } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Button } from '../../components/button.tsx'
import { Field, TextField } from '../../components/field.tsx'
import { FieldError, Form, SubmitButton } from '../../components/form.tsx'
import { Notice } from '../../components/notice.tsx'
import { formatDateTime } from '../../format.ts'
import { discarding } from '../../state/drafts.ts'
import { ttlOf, ttlProblem } from '../buckets/ttl.ts'
import type { Bytes } from './bytes.ts'
import { breaksJsonType } from './formats.ts'
import {
  isPreconditionFailure,
  type KeyTarget,
  type KeyWritten,
  keepsSiblings,
  type LoadedValue,
  readKey,
  type VersionJson,
  writeKey,
} from './key-api.ts'
import { hasOnly, NewerNotice, useNewer } from './newer-version.tsx'

/** What every view of an open key gets. */
export type KeyProps = {
  target: KeyTarget
  version: VersionJson
  onSaved(written: KeyWritten): void
  onReload(): void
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
  const [newer, setNewer] = useNewer(target, version)
  /** The bytes of the last save. It may have arrived although it failed. */
  const sent = useRef<Bytes>(undefined)
  const isOwn = (other: VersionJson): boolean => other.etag !== version.etag && hasOnly(other, sent.current)
  const isBlocked = newer !== undefined && !isOwn(newer) && !keepsSiblings(target.bucket)
  // An overwrite keeps the expiry of the value that it replaces.
  const { expiresAtMs } = (isBlocked && newer.values[0]) || base
  const chosenTtl = (): string | undefined => {
    if (expiry === 'ttl') return ttlOf(ttl)
    if (expiry === 'never') return 'none'
    return isNew ? '' : undefined
  }
  const refuse = (current: VersionJson): never => {
    setNewer(current)
    throw new Error('Your value was not saved, because the key has changed')
  }
  const save = async (button: string | undefined): Promise<void> => {
    const bytes = toBytes()
    if (typeof bytes === 'string') throw new Error(bytes)
    if (breaksJsonType(version.values[0], { bytes, contentType }))
      throw new FieldError('Content type', 'The value is not JSON. Correct it, or choose a type such as text/plain')
    const seen = button === 'overwrite' ? newer! : version
    // Only a strong bucket can check this in the write itself.
    const current = await readKey(target)
    if (current.etag !== seen.etag && !isOwn(current) && !keepsSiblings(target.bucket)) refuse(current)
    const replaced = isOwn(current) ? current : seen
    sent.current = bytes
    try {
      on.onSaved(
        await writeKey(target, replaced, { bytes, expiresAtMs, contentType: contentType.trim(), ttl: chosenTtl() }),
      )
    } catch (error) {
      if (isPreconditionFailure(error)) refuse(await readKey(target))
      throw error
    }
  }
  const kept = isNew
    ? target.bucket.ttl && `After ${target.bucket.ttl}, as the bucket says`
    : expiresAtMs && formatDateTime(expiresAtMs)
  const buttons = (
    <>
      {/* The Enter key presses the first button, so that one never overwrites. */}
      <SubmitButton kind={isBlocked ? 'normal' : 'primary'}>{submitLabel}</SubmitButton>
      {isBlocked && (
        <SubmitButton kind="danger" value="overwrite">
          {newer.values.length > 0 ? 'Overwrite the newer value' : 'Write it again'}
        </SubmitButton>
      )}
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
          problem={/[^ -~]/.test(contentType) && 'Use only ASCII letters, digits and signs'}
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
          <TextField
            label="Time to live"
            hint="Such as 30s, 15m, 2h or 7d."
            required
            problem={ttlProblem(ttl)}
            value={ttl}
            onText={setTtl}
          />
        )}
      </div>
      <div class="announcement" role="status">
        {newer &&
          (isOwn(newer) ? (
            <Notice tone="ok">Your last save has arrived. Only its response was lost.</Notice>
          ) : (
            <NewerNotice target={target} version={version} newer={newer} onReload={on.onReload} />
          ))}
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
