/**
 * Shows and changes a key of a merging bucket. Each button sends only its own change, so the
 * changes of other clients stay.
 */
import type { ComponentChildren } from 'preact'
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { Button } from '../../components/button.tsx'
import { Field, TextField, verbatim } from '../../components/field.tsx'
import { FieldError, Form, SubmitButton } from '../../components/form.tsx'
import { ErrorNotice } from '../../components/notice.tsx'
import { Segments } from '../../components/segments.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { discarding, hasDraft } from '../../state/drafts.ts'
import { useAction } from '../../state/requests.ts'
import { ttlOf, ttlProblem } from '../buckets/ttl.ts'
import { decodeUtf8 } from './bytes.ts'
import { compactJson, jsonProblem, nameOf, parseJson } from './json.ts'
import {
  type ChangesJson,
  confirmWrite,
  editKey,
  incrementKey,
  type KeyTarget,
  type KeyWritten,
  type LoadedValue,
  setField,
  touchKey,
} from './key-api.ts'
import { ValueFacts, ValueView } from './value-view.tsx'

const kindNames = { counter: 'Counter', set: 'Set', map: 'Map' }
type Kind = keyof typeof kindNames

/** A member of a set has no value. */
type Row = readonly [name: string, json?: string]

/** Waits for a request, and then reads the key again. */
type Change = (request: Promise<KeyWritten>) => Promise<void>

const firstRowsMax = 100

const isInteger = (text: string | undefined): boolean => /^(0|-?[1-9]\d*)$/.test(text ?? '')

/** Returns undefined for a value that can only be replaced as a whole. */
function kindOf({ contentType, bytes }: LoadedValue): Kind | undefined {
  if (contentType === 'application/vnd.sunwise.set+json') return 'set'
  // A map may be nested too deeply to be shown by field.
  if (contentType === 'application/vnd.sunwise.hash+json') return parseJson(decodeUtf8(bytes)!) && 'map'
  return isInteger(decodeUtf8(bytes)) ? 'counter' : undefined
}

function amountOf(label: string, text: string): number {
  if (isInteger(text.trim()) && Number.isSafeInteger(Number(text))) return Number(text)
  throw new FieldError(label, 'An increment needs a whole number, such as 1 or -5')
}

type Props = {
  target: KeyTarget
  /** Undefined if the key has no value. */
  value: LoadedValue | undefined
  mayWrite: boolean
  onChanged(): void
}

/** The value of a field is its JSON, with the digits and the quotes that are stored. */
function rowsOf({ bytes }: LoadedValue): Row[] {
  const { token, children = [] } = parseJson(decodeUtf8(bytes)!)!
  const rows = children.map(
    (child): Row => (token === '[' ? [JSON.parse(child.token)] : [nameOf(child), compactJson({ ...child, label: '' })]),
  )
  const { compare } = new Intl.Collator('en', { numeric: true })
  return rows.sort(([a], [b]) => compare(a, b))
}

export function MergingValue({ target, value, mayWrite, onChanged }: Props) {
  // If the key loses its value, its form stays.
  const [lastKind, setKind] = useState<Kind>('counter')
  const kind = value ? kindOf(value) : lastKind
  useEffect(() => kind && setKind(kind), [kind])
  const hasRows = value !== undefined && (kind === 'set' || kind === 'map')
  const rows = useMemo(() => (hasRows ? rowsOf(value) : []), [value])
  const change: Change = async (request) => {
    const written = await request
    if (written.isDegraded) confirmWrite('The change is saved.', written)
    onChanged()
  }
  const forms = { target, change }
  return (
    <div class="stack">
      {hasRows && <Rows {...forms} value={value} rows={rows} kind={kind} mayWrite={mayWrite} />}
      {value && !hasRows && <ValueView value={value} name={target.key} />}
      {!value && (
        <div class="value-bar">
          <p class="muted">This key has no value. The first change creates it.</p>
          <Segments
            label="Type"
            options={kindNames}
            value={lastKind}
            onChange={(next) => discarding(() => setKind(next))()}
          />
        </div>
      )}
      <Offered when={mayWrite && kind === 'counter'}>
        <CounterForm {...forms} />
      </Offered>
      <Offered when={mayWrite && kind === 'set'}>
        <MemberForm {...forms} />
      </Offered>
      <Offered when={mayWrite && kind === 'map'}>
        <FieldForm {...forms} rows={rows} />
      </Offered>
      <Offered when={mayWrite && value !== undefined}>
        <ExpiryForm {...forms} expires={value?.expiresAtMs !== undefined} />
      </Offered>
    </div>
  )
}

/** Shows a form while it fits the key, or has a draft. The node refuses a change that does not fit. */
function Offered({ when, children }: { when: boolean; children: ComponentChildren }) {
  const element = useRef<HTMLDivElement>(null)
  return when || (element.current && hasDraft(element.current)) ? <div ref={element}>{children}</div> : null
}

type FormProps = { target: KeyTarget; change: Change }
type RowsProps = FormProps & { value: LoadedValue; rows: readonly Row[]; kind: 'set' | 'map'; mayWrite: boolean }

function Rows({ target, change, value, rows, kind, mayWrite }: RowsProps) {
  const [showsAll, setShowsAll] = useState(false)
  const edit = useAction((changes: ChangesJson) => change(editKey(target, changes)))
  const buttons = ([name, json]: Row) => (
    <div class="row">
      {isInteger(json?.replace(/^"(.*)"$/, '$1')) && (
        <Button
          isSmall
          kind="quiet"
          icon="plus"
          label={`Add 1 to ${name}`}
          disabled={edit.isBusy}
          onClick={() => edit.run({ increment: { [name]: 1 } })}
        />
      )}
      <Button
        isSmall
        kind="quiet"
        icon="close"
        label={`Remove ${name}`}
        disabled={edit.isBusy}
        onClick={() => edit.run({ remove: [name] })}
      />
    </div>
  )
  const columnOf = (title: string, at: 0 | 1): Column<Row> => ({ title, cell: (row) => <pre>{row[at]}</pre> })
  const columns = kind === 'set' ? [columnOf('Member', 0)] : [columnOf('Field', 0), columnOf('Value', 1)]
  if (mayWrite) columns.push({ title: '', isRight: true, cell: buttons })
  const shown = showsAll ? rows : rows.slice(0, firstRowsMax)
  return (
    <>
      <ValueFacts value={value} />
      <div class="merging-rows">
        <Table label={kind === 'set' ? 'Members' : 'Fields'} columns={columns} rows={shown} keyOf={([name]) => name} />
      </div>
      <ErrorNotice error={edit.error} />
      {shown.length < rows.length && <Button onClick={() => setShowsAll(true)}>Show all {rows.length}</Button>}
    </>
  )
}

type ChangeFormProps = Pick<FormProps, 'change'> & {
  /** Gets the `value` of the button that was used. */
  send(button: string | undefined): Promise<KeyWritten>
  buttons: ComponentChildren
  children: ComponentChildren
}

function ChangeForm({ change, send, ...form }: ChangeFormProps) {
  return <Form {...form} class="merging-form" onSubmit={(button) => change(send(button))} />
}

function CounterForm({ target, change }: FormProps) {
  const [amount, setAmount] = useState('1')
  const send = () => incrementKey(target, amountOf('Amount', amount))
  return (
    <ChangeForm change={change} send={send} buttons={<SubmitButton kind="normal">Increment</SubmitButton>}>
      <TextField required label="Amount" {...verbatim} value={amount} onText={setAmount} />
    </ChangeForm>
  )
}

function MemberForm({ target, change }: FormProps) {
  const [member, setMember] = useState('')
  const send = async (): Promise<KeyWritten> => {
    const written = await editKey(target, { add: [member] })
    // The user may have typed the next one meanwhile.
    setMember((typed) => (typed === member ? '' : typed))
    return written
  }
  return (
    <ChangeForm change={change} send={send} buttons={<SubmitButton kind="normal">Add member</SubmitButton>}>
      <TextField required label="Member" {...verbatim} value={member} onText={setMember} />
    </ChangeForm>
  )
}

const fieldTypes = { text: 'Text', json: 'Number or other JSON' }

function FieldForm({ target, change, rows }: FormProps & { rows: readonly Row[] }) {
  const [name, setName] = useState('')
  const [text, setText] = useState('')
  const [chosen, setChosen] = useState<string>()
  // A field keeps its type unless the user chooses another.
  const type =
    chosen ?? (rows.some(([each, json]) => each === name && json?.startsWith('"') === false) ? 'json' : 'text')
  const label = 'Value or amount'
  const send = (button: string | undefined): Promise<KeyWritten> => {
    if (button === 'increment') return editKey(target, { increment: { [name]: amountOf(label, text) } })
    if (type === 'json' && jsonProblem(text) !== undefined)
      throw new FieldError(label, 'This is not a number or other JSON. To store it as it is, choose the type Text')
    return setField(target, name, type === 'json' ? text : JSON.stringify(text))
  }
  const buttons = (
    <>
      <SubmitButton kind="normal">Set field</SubmitButton>
      <SubmitButton kind="normal" value="increment">
        Increment field
      </SubmitButton>
    </>
  )
  return (
    <ChangeForm change={change} send={send} buttons={buttons}>
      <TextField required label="Field" {...verbatim} value={name} onText={setName} />
      <TextField label={label} {...verbatim} value={text} onText={setText} />
      <Field label="Type of the value">
        <select value={type} onChange={({ currentTarget }) => setChosen(currentTarget.value)}>
          {Object.entries(fieldTypes).map(([value, title]) => (
            <option value={value}>{title}</option>
          ))}
        </select>
      </Field>
    </ChangeForm>
  )
}

function ExpiryForm({ target, change, expires }: FormProps & { expires: boolean }) {
  const [ttl, setTtl] = useState('')
  const keep = useAction(() => change(touchKey(target, 'none')))
  const buttons = (
    <>
      <SubmitButton kind="normal">Set expiry</SubmitButton>
      {expires && <Button onClick={keep.run}>Never expire</Button>}
    </>
  )
  return (
    <ChangeForm change={change} send={() => touchKey(target, ttlOf(ttl))} buttons={buttons}>
      <TextField
        required
        label="Time to live"
        placeholder="30s, 15m, 2h or 7d"
        problem={ttlProblem(ttl)}
        {...verbatim}
        value={ttl}
        onText={setTtl}
      />
      <ErrorNotice error={keep.error} />
    </ChangeForm>
  )
}
