/**
 * Shows and changes a key of a merging bucket. Each button sends only its own change, so the
 * changes of other clients stay.
 */
import type { ComponentChildren } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { Button } from '../../components/button.tsx'
import { TextField, verbatim } from '../../components/field.tsx'
import { ErrorNotice } from '../../components/notice.tsx'
import { Segments } from '../../components/segments.tsx'
import { type Column, Table } from '../../components/table.tsx'
import { type AsyncAction, submitting, useAction } from '../../state/requests.ts'
import { decodeUtf8 } from './bytes.ts'
import { editKey, incrementKey, type KeyTarget, type LoadedValue, touchKey } from './key-api.ts'
import { ValueFacts, ValueView } from './value-view.tsx'

const kindNames = { counter: 'Counter', set: 'Set', map: 'Map' }
type Kind = keyof typeof kindNames

/** A member of a set has no value. */
type Row = readonly [name: string, value?: string]

/** Runs a request, and then reads the key again. */
type Change = AsyncAction<[send: () => Promise<unknown>]>

const firstRowsMax = 100

const isInteger = (text: string | undefined): boolean => /^(0|-?[1-9]\d*)$/.test(text ?? '')

/** Returns undefined for a value that can only be replaced as a whole. */
function kindOf({ contentType, bytes }: LoadedValue): Kind | undefined {
  if (contentType === 'application/vnd.sunwise.set+json') return 'set'
  if (contentType === 'application/vnd.sunwise.hash+json') return 'map'
  return isInteger(decodeUtf8(bytes)) ? 'counter' : undefined
}

function amountOf(text: string): number {
  if (isInteger(text.trim()) && Number.isSafeInteger(Number(text))) return Number(text)
  throw new Error('An increment needs a whole number, such as 1 or -5')
}

type Props = {
  target: KeyTarget
  /** Undefined if the key has no value. */
  value: LoadedValue | undefined
  mayWrite: boolean
  onChanged(): void
}

export function MergingValue({ target, value, mayWrite, onChanged }: Props) {
  const [newKind, setNewKind] = useState<Kind>('counter')
  const kind = value ? kindOf(value) : newKind
  const change: Change = useAction(async (send) => {
    await send()
    // If this change has removed the last member or field, its form stays.
    if (kind) setNewKind(kind)
    onChanged()
  })
  const forms = { target, change }
  return (
    <div class="stack">
      {value && (kind === 'set' || kind === 'map') && <Rows {...forms} value={value} kind={kind} mayWrite={mayWrite} />}
      {value && kind !== 'set' && kind !== 'map' && <ValueView value={value} name={target.key} />}
      {!value && (
        <div class="value-bar">
          <p class="muted">This key has no value. The first change creates it.</p>
          <Segments label="Type" options={kindNames} value={newKind} onChange={setNewKind} />
        </div>
      )}
      {mayWrite && kind === 'counter' && <CounterForm {...forms} />}
      {mayWrite && kind === 'set' && <MemberForm {...forms} />}
      {mayWrite && kind === 'map' && <FieldForm {...forms} />}
      {mayWrite && value && <ExpiryForm {...forms} expires={value.expiresAtMs !== undefined} />}
      <ErrorNotice error={change.error} />
    </div>
  )
}

type FormProps = { target: KeyTarget; change: Change }
type RowsProps = FormProps & { value: LoadedValue; kind: 'set' | 'map'; mayWrite: boolean }

function Rows({ target, change, value, kind, mayWrite }: RowsProps) {
  const [showsAll, setShowsAll] = useState(false)
  const rows = useMemo((): Row[] => {
    const json = JSON.parse(decodeUtf8(value.bytes)!)
    const textOf = (field: unknown): string => (typeof field === 'string' ? field : JSON.stringify(field))
    const all: Row[] =
      kind === 'set'
        ? json.map((member: string) => [member])
        : Object.entries(json).map(([name, field]) => [name, textOf(field)])
    const { compare } = new Intl.Collator('en', { numeric: true })
    return all.sort(([a], [b]) => compare(a, b))
  }, [value])
  const buttons = ([name, text]: Row) => (
    <div class="row">
      {isInteger(text) && (
        <Button
          isSmall
          kind="quiet"
          icon="plus"
          label={`Add 1 to ${name}`}
          disabled={change.isBusy}
          onClick={() => change.run(() => editKey(target, { increment: { [name]: 1 } }))}
        />
      )}
      <Button
        isSmall
        kind="quiet"
        icon="close"
        label={`Remove ${name}`}
        disabled={change.isBusy}
        onClick={() => change.run(() => editKey(target, { remove: [name] }))}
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
      {shown.length < rows.length && <Button onClick={() => setShowsAll(true)}>Show all {rows.length}</Button>}
    </>
  )
}

type ChangeFormProps = { change: Change; send(): Promise<unknown>; children: ComponentChildren }

function ChangeForm({ change, send, children }: ChangeFormProps) {
  return (
    <form class="merging-form" onSubmit={submitting(() => change.run(send))}>
      {children}
    </form>
  )
}

function CounterForm({ target, change }: FormProps) {
  const [amount, setAmount] = useState('1')
  return (
    <ChangeForm change={change} send={() => incrementKey(target, amountOf(amount))}>
      <TextField required label="Amount" {...verbatim} value={amount} onText={setAmount} />
      <Button type="submit" disabled={change.isBusy}>
        Increment
      </Button>
    </ChangeForm>
  )
}

function MemberForm({ target, change }: FormProps) {
  const [member, setMember] = useState('')
  return (
    <ChangeForm change={change} send={() => editKey(target, { add: [member] }).then(() => setMember(''))}>
      <TextField required label="Member" {...verbatim} value={member} onText={setMember} />
      <Button type="submit" disabled={change.isBusy}>
        Add member
      </Button>
    </ChangeForm>
  )
}

function FieldForm({ target, change }: FormProps) {
  const [name, setName] = useState('')
  const [text, setText] = useState('')
  const increment = () => editKey(target, { increment: { [name]: amountOf(text) } })
  return (
    <ChangeForm change={change} send={() => editKey(target, { set: { [name]: text } })}>
      <TextField required label="Field" {...verbatim} value={name} onText={setName} />
      <TextField label="Value or amount" {...verbatim} value={text} onText={setText} />
      <Button type="submit" disabled={change.isBusy || name === ''}>
        Set field
      </Button>
      <Button disabled={change.isBusy || name === ''} onClick={() => change.run(increment)}>
        Increment field
      </Button>
    </ChangeForm>
  )
}

function ExpiryForm({ target, change, expires }: FormProps & { expires: boolean }) {
  const [ttl, setTtl] = useState('')
  return (
    <ChangeForm change={change} send={() => touchKey(target, ttl.trim())}>
      <TextField
        required
        label="Time to live"
        placeholder="30s, 15m, 2h or 7d"
        {...verbatim}
        value={ttl}
        onText={setTtl}
      />
      <Button type="submit" disabled={change.isBusy}>
        Set expiry
      </Button>
      {expires && (
        <Button disabled={change.isBusy} onClick={() => change.run(() => touchKey(target, 'none'))}>
          Never expire
        </Button>
      )}
    </ChangeForm>
  )
}
