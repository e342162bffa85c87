import { useEffect, useState } from 'preact/hooks'
import { Badge } from '../../components/badge.tsx'
import { Button } from '../../components/button.tsx'
import { Icon } from '../../components/icon.tsx'
import { Empty, Loaded } from '../../components/states.tsx'
import { formatBytes, formatDuration, plural } from '../../format.ts'
import { submitting, useLoad } from '../../state/requests.ts'
import { linkTo, navigate, type PageRoute, useRoute } from '../../state/router.ts'
import { useStatus } from '../../state/status.ts'
import { type ListedKeyJson, listKeys } from './key-api.ts'

const foldersMax = 8
const previousPagesMax = 1000

/** Returns the longer prefixes, up to the next `:` or `/`, that several keys share. Largest first. */
function foldersOf(keys: readonly ListedKeyJson[], prefix: string): string[] {
  const groups = Map.groupBy(keys, ({ key }) => /^[^:/]*[:/]/.exec(key.slice(prefix.length))?.[0])
  return [...groups]
    .filter(([folder, members]) => folder !== undefined && members.length > 1)
    .sort((a, b) => b[1].length - a[1].length)
    .slice(0, foldersMax)
    .map(([folder]) => prefix + folder)
}

/** The list is one stop for Tab, and the arrow keys move within it. */
function moveFocus(event: KeyboardEvent): void {
  const item = (event.target as Element).closest('li')
  const next = { ArrowDown: item?.nextElementSibling, ArrowUp: item?.previousElementSibling }[event.key]
  if (next === undefined) return
  event.preventDefault()
  next?.querySelector('a')?.focus()
}

type Props = {
  bucket: string
  selected: string | undefined
  /** Number of writes that the user has made on this page. The list reloads when it changes. */
  changes: number
}

export function KeyList({ bucket, selected, changes }: Props) {
  const { prefix = '', cursor } = useRoute().params
  const page = useLoad((signal) => listKeys(bucket, prefix, cursor, signal), [prefix, cursor])
  useEffect(() => void (changes > 0 && page.reload()), [changes])
  const lacksSelected = selected !== undefined && page.value?.keys.every(({ key }) => key !== selected)
  useEffect(() => void (lacksSelected && page.reload()), [selected])
  const [typed, setTyped] = useState(prefix)
  useEffect(() => setTyped(prefix), [prefix])
  /** The cursor of the page before each visited one. A list cannot go backwards. The history keeps it for a reload. */
  const [previous] = useState(() => new Map<string, string | undefined>(history.state))
  useEffect(() => history.replaceState([...previous].slice(-previousPagesMax), ''), [location.hash])
  const nowMs = useStatus()?.atMs ?? Date.now()
  useEffect(() => {
    if (!page.isLoading && page.value?.keys.some(({ expiresAtMs = Infinity }) => expiresAtMs < nowMs)) page.reload()
  }, [nowMs])
  const link = (changed: PageRoute['params']): string =>
    linkTo('keys', { bucket, prefix, cursor, key: selected, ...changed })
  const search = (): void => {
    if (typed === prefix && cursor === undefined) page.reload()
    else navigate(link({ prefix: typed, cursor: undefined }))
  }
  const next = page.value?.cursor
  const goOn = (): void => {
    previous.set(next!, cursor)
    navigate(link({ cursor: next }))
  }
  const isPaged = next !== undefined || cursor !== undefined
  return (
    <section class="card key-list" aria-label="Keys">
      <form onSubmit={submitting(search)}>
        <input
          type="search"
          class="mono"
          aria-label="Prefix"
          placeholder="Filter by prefix"
          autocapitalize="off"
          spellcheck={false}
          value={typed}
          onInput={({ currentTarget }) => setTyped(currentTarget.value)}
        />
        <Button type="submit" icon="search" label="List keys" isBusy={page.isLoading} />
      </form>
      <Loaded load={page}>
        {({ keys }) => {
          const tabStop = keys.find(({ key }) => key === selected) ?? keys[0]
          return (
            <>
              <div class="folders">
                {prefix !== '' && (
                  <a href={link({ prefix: prefix.replace(/[^:/]*[:/]?$/, ''), cursor: undefined })}>
                    <Icon name="left" />
                    Up
                  </a>
                )}
                {foldersOf(keys, prefix).map((folder) => (
                  <a key={folder} class="mono" href={link({ prefix: folder, cursor: undefined })}>
                    {folder}
                  </a>
                ))}
              </div>
              {keys.length === 0 ? (
                <Empty icon="search" title={isPaged ? 'No keys on this page' : 'No keys'}>
                  {!isPaged && (prefix === '' ? 'This bucket is empty.' : 'No key begins with this prefix.')}
                </Empty>
              ) : (
                <ul onKeyDown={moveFocus}>
                  {keys.map((listed) => (
                    <li key={listed.key}>
                      <a
                        href={link({ key: listed.key })}
                        title={listed.key}
                        tabIndex={listed === tabStop ? 0 : -1}
                        aria-current={listed.key === selected}
                      >
                        <KeySummary {...listed} name={listed.key} nowMs={nowMs} />
                      </a>
                    </li>
                  ))}
                </ul>
              )}
            </>
          )
        }}
      </Loaded>
      <footer>
        <small class="muted">
          {page.value && plural(page.value.keys.length, 'key')}
          {page.value && isPaged && '. Pages are not sorted.'}
        </small>
        <Button
          isSmall
          icon="left"
          label={cursor === undefined || previous.has(cursor) ? 'Previous page' : 'First page'}
          disabled={cursor === undefined}
          onClick={() => navigate(link({ cursor: previous.get(cursor!) }))}
        />
        <Button isSmall icon="right" label="Next page" disabled={next === undefined} onClick={goOn} />
      </footer>
    </section>
  )
}

function KeySummary({ name, siblings, bytes, expiresAtMs, nowMs }: ListedKeyJson & { name: string; nowMs: number }) {
  return (
    <>
      <span class="mono">{name}</span>
      {siblings > 1 && <Badge tone="warning">{siblings} siblings</Badge>}
      {expiresAtMs !== undefined && (
        <small class="expiry">
          <Icon name="clock" />
          <span class="visually-hidden">expires in</span>
          {formatDuration(expiresAtMs - nowMs)}
        </small>
      )}
      {siblings === 1 && <small>{formatBytes(bytes)}</small>}
    </>
  )
}
