/** Shows a stored value. It only ever becomes a text node, so it cannot run or load anything. */
import { useMemo, useState } from 'preact/hooks'
import { Button } from '../../components/button.tsx'
import { Fact } from '../../components/fact.tsx'
import { Segments } from '../../components/segments.tsx'
import { formatBytes, formatDateTime, formatDuration } from '../../format.ts'
import { type Bytes, hexDump } from './bytes.ts'
import { draftOf, type Format, firstFormatOf, formatsOf, textOf } from './formats.ts'
import { jsonPieces } from './json.ts'
import type { LoadedValue } from './key-api.ts'

const shownCharactersMax = 64 * 1024
const shownHexBytesMax = 16 * 1024

type ChoiceProps = { formats: readonly Format[]; value: Format; onChange(format: Format): void }

export function FormatChoice({ formats, value, onChange }: ChoiceProps) {
  if (formats.length === 1) return null
  const names = { json: 'JSON', text: 'Text', hex: 'Hex' }
  const options = Object.fromEntries(formats.map((format) => [format, names[format]])) as typeof names
  return <Segments label="Format" options={options} value={value} onChange={onChange} />
}

export function formatExpiry(expiresAtMs: number | undefined): string {
  if (expiresAtMs === undefined) return 'never'
  return expiresAtMs <= Date.now() ? 'now' : `in ${formatDuration(expiresAtMs - Date.now())}`
}

export function DownloadButton({ bytes, name }: { bytes: Bytes; name: string }) {
  const download = (): void => {
    // With its own type, the value could be opened as a page of this origin.
    const href = URL.createObjectURL(new Blob([bytes], { type: 'application/octet-stream' }))
    Object.assign(document.createElement('a'), { href, download: `${name.replace(/\W+/g, '-')}.bin` }).click()
    setTimeout(() => URL.revokeObjectURL(href), 10_000)
  }
  return <Button isSmall kind="quiet" icon="download" label={`Download ${name}`} onClick={download} />
}

export function JsonText({ text }: { text: string }) {
  return (
    <>
      {jsonPieces(text).map((piece) =>
        piece.kind ? <span class={`json-${piece.kind}`}>{piece.text}</span> : piece.text,
      )}
    </>
  )
}

function excerptOf(bytes: Bytes, format: Format): { text: string; isCut: boolean } {
  if (format === 'hex') {
    const width = matchMedia('(max-width: 760px)').matches ? 8 : 16
    return { text: hexDump(bytes.subarray(0, shownHexBytesMax), width), isCut: bytes.length > shownHexBytesMax }
  }
  const text = format === 'json' ? draftOf(bytes, format) : textOf(bytes)!
  return { text: text.slice(0, shownCharactersMax), isCut: text.length > shownCharactersMax }
}

export function ValueFacts({ value: { bytes, contentType, expiresAtMs } }: { value: LoadedValue }) {
  return (
    <dl class="value-facts">
      <Fact name="Content type">{contentType}</Fact>
      <Fact name="Size">{formatBytes(bytes.length)}</Fact>
      <Fact name="Expires">
        {formatExpiry(expiresAtMs)} {expiresAtMs && <span class="muted">{formatDateTime(expiresAtMs)}</span>}
      </Fact>
    </dl>
  )
}

export function ValueView({ value, name, label = 'Value' }: { value: LoadedValue; name: string; label?: string }) {
  const { bytes } = value
  const formats = useMemo(() => formatsOf([bytes]), [bytes])
  const [chosen, setChosen] = useState<Format>()
  const format = formats.find((each) => each === chosen) ?? firstFormatOf(formats, value.contentType)
  const { text, isCut } = useMemo(() => excerptOf(bytes, format), [bytes, format])
  return (
    <div class="stack">
      <div class="value-bar">
        <ValueFacts value={value} />
        <div class="row">
          <FormatChoice formats={formats} value={format} onChange={setChosen} />
          <DownloadButton bytes={bytes} name={name} />
        </div>
      </div>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it */}
      <section class={`value ${format}`} aria-label={label} tabIndex={0}>
        <pre>{format === 'json' ? <JsonText text={text} /> : text}</pre>
        {bytes.length === 0 && <span class="muted">The value is empty.</span>}
      </section>
      {isCut && <p class="muted">This is only the start of the value. Download it to see all of it.</p>}
    </div>
  )
}
