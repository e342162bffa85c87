/** Shows the siblings of a key side by side, and resolves them: by keeping one, or by a merge. */
import type { ComponentChildren } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import { lastExpiryOf } from '../../../base/key-state.ts'
import { Button } from '../../components/button.tsx'
import { Dialog } from '../../components/dialog.tsx'
import { Notice } from '../../components/notice.tsx'
import { formatBytes, formatCount, plural } from '../../format.ts'
import { discarding, hasDraft } from '../../state/drafts.ts'
import { type Bytes, hexLines } from './bytes.ts'
import { DifferenceRows } from './difference-rows.tsx'
import {
  compare,
  type DifferenceRow,
  firstDifference,
  hexRowBytes,
  initialSelection,
  isTaken,
  merge,
  toggle,
} from './differences.ts'
import { editableBytesMax, editFormatsOf, type Format, parseDraft } from './formats.ts'
import { type LoadedValue, writeKey } from './key-api.ts'
import { DraftArea, type KeyProps, ValueForm } from './value-form.tsx'
import { DownloadButton, FormatChoice, formatExpiry } from './value-view.tsx'

type Props = KeyProps & { mayWrite: boolean }

/** More cells with differences than this would make the page slow. */
const cellsMax = 4000
const excerptBytes = 64

export function Siblings(props: Props) {
  const values = useMemo(() => props.version.values.map(({ bytes }) => bytes), [props.version])
  const isSmall = values.reduce((sum, { length }) => sum + length, 0) <= editableBytesMax
  const formats = useMemo(() => (isSmall ? editFormatsOf(values) : ['hex' as const]), [values])
  const [format, setFormat] = useState(formats[0]!)
  const rows = useMemo(() => (isSmall ? compare(values, format) : []), [values, format])
  const differences = rows.filter(({ isSame }) => !isSame).length
  const isComparable = isSmall && differences * values.length <= cellsMax
  const summary = differences === 0 ? 'Their bytes are equal.' : `They differ in ${plural(differences, 'place')}.`
  const equalJson = format === 'json' && differences === 0 && 'They are the same JSON.'
  const advice = isComparable ? 'Keep one, or tick the parts to merge.' : 'Download them to see the rest.'
  return (
    <div class="stack">
      <div class="value-bar">
        <div>
          <h3>Concurrent writes left {values.length} values</h3>
          <p class="muted">
            {isComparable ? equalJson || summary : 'They are too large to compare here.'}{' '}
            {props.mayWrite ? advice : 'Resolving them needs the role write.'}
          </p>
        </div>
        <FormatChoice formats={formats} value={format} onChange={(next) => discarding(() => setFormat(next))()} />
      </div>
      {isComparable ? (
        <Merge key={format} {...props} rows={rows} format={format} />
      ) : (
        <SiblingTable {...props}>
          <Excerpts values={values} />
        </SiblingTable>
      )}
    </div>
  )
}

function Excerpts({ values }: { values: readonly Bytes[] }) {
  const offset = useMemo(() => firstDifference(values), [values])
  const from = (bytes: Bytes): string =>
    hexLines(bytes.subarray(offset, offset! + excerptBytes), hexRowBytes).join('\n')
  return (
    <>
      <tr class="fold">
        <td colSpan={values.length}>
          {offset === undefined ? 'All bytes are equal' : `The first difference is at byte ${formatCount(offset)}`}
        </td>
      </tr>
      {offset !== undefined && (
        <tr>
          {values.map((bytes) => (
            <td>
              <pre>{from(bytes)}</pre>
            </td>
          ))}
        </tr>
      )}
    </>
  )
}

function Merge({ rows, format, ...props }: Props & { rows: readonly DifferenceRow[]; format: Format }) {
  const { values } = props.version
  const [selection, setSelection] = useState(() => initialSelection(rows))
  const [edited, setEdited] = useState<string>()
  const text = edited ?? merge(rows, selection, format)
  const leftOut = rows.flatMap((row, at) =>
    row.cells.filter((cell, column) => cell !== undefined && !row.isRepeat && !isTaken(row, selection[at]!, column)),
  ).length
  const onToggle = (row: number, column: number): void =>
    setSelection(selection.with(row, toggle(rows[row]!, selection[row]!, column, format)))
  // The merged value has parts of every sibling, so it must not expire before any of them.
  const base = { ...values[0]!, expiresAtMs: lastExpiryOf(values) }
  return (
    <>
      <SiblingTable {...props}>
        <DifferenceRows
          rows={rows}
          format={format}
          selection={props.mayWrite ? selection : undefined}
          isLocked={edited !== undefined}
          onToggle={onToggle}
        />
      </SiblingTable>
      {props.mayWrite && (
        <ValueForm
          {...props}
          base={base}
          submitLabel="Save merged value"
          toBytes={() => parseDraft(text, format, base.bytes)}
        >
          <div class="value-bar">
            <div>
              <h3>Merged value</h3>
              <p class="muted">
                {edited === undefined
                  ? `It has the ticked parts${leftOut > 0 ? ` and leaves out ${leftOut}` : ''}. You can also edit it.`
                  : 'Edited by hand.'}{' '}
                It replaces the {values.length} siblings above.
              </p>
            </div>
            {edited !== undefined && (
              <Button isSmall onClick={() => setEdited(undefined)}>
                Undo my edits
              </Button>
            )}
          </div>
          <DraftArea label="Merged value" text={text} onInput={setEdited} />
        </ValueForm>
      )}
    </>
  )
}

function SiblingTable({ target, version, mayWrite, onSaved, children }: Props & { children: ComponentChildren }) {
  const { values } = version
  const [kept, setKept] = useState<number>()
  const fact = (value: LoadedValue, textOf: (value: LoadedValue) => string) =>
    values.every((other) => textOf(other) === textOf(value)) ? textOf(value) : <mark>{textOf(value)}</mark>
  return (
    <>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it */}
      <section class="siblings" aria-label="Siblings" tabIndex={0}>
        <table style={{ '--columns': values.length }}>
          <thead>
            <tr>
              {values.map((value, column) => (
                <th scope="col">
                  <div class="row">
                    <strong>Sibling {column + 1}</strong>
                    <DownloadButton bytes={value.bytes} name={`sibling ${column + 1}`} />
                    {mayWrite && (
                      <Button isSmall label={`Keep sibling ${column + 1}`} onClick={() => setKept(column)}>
                        Keep
                      </Button>
                    )}
                  </div>
                  <small class="muted">
                    {formatBytes(value.bytes.length)} · {fact(value, ({ contentType }) => contentType)} ·{' '}
                    {fact(value, ({ expiresAtMs }) =>
                      expiresAtMs ? `expires ${formatExpiry(expiresAtMs)}` : 'no expiry',
                    )}
                  </small>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>{children}</tbody>
        </table>
      </section>
      {kept !== undefined && (
        <Dialog
          title={`Keep only sibling ${kept + 1}?`}
          submitLabel="Keep it"
          onSubmit={async () => onSaved(await writeKey(target, version, values[kept]!))}
          onClose={() => setKept(undefined)}
        >
          <p>
            It becomes the value of the key, with its content type and its expiry. The other{' '}
            {values.length === 2 ? 'sibling is' : `${values.length - 1} siblings are`} deleted. This cannot be undone.
          </p>
          {hasDraft() && <Notice tone="warning">What you have typed is discarded.</Notice>}
        </Dialog>
      )}
    </>
  )
}
