/** Notices that a key has changed while its value is edited, and says how. */
import { useEffect, useState } from 'preact/hooks'
import { Button } from '../../components/button.tsx'
import { Notice } from '../../components/notice.tsx'
import { pause } from '../../state/requests.ts'
import type { Bytes } from './bytes.ts'
import { type KeyTarget, keepsSiblings, readETag, readKey, type VersionJson } from './key-api.ts'
import { ValueView } from './value-view.tsx'

const changePollMs = 3000

/**
 * Returns the first version that has followed `version`, and a function to report another. A poll
 * never replaces it, so that a button beside it means what the user has read.
 */
export function useNewer(
  target: KeyTarget,
  version: VersionJson,
): [VersionJson | undefined, (newer: VersionJson) => void] {
  const [found, setFound] = useState<{ after: VersionJson; newer: VersionJson }>()
  const newer = found?.after === version ? found.newer : undefined
  const setNewer = (next: VersionJson): void => setFound({ after: version, newer: next })
  useEffect(() => {
    if (newer !== undefined) return
    const controller = new AbortController()
    const { signal } = controller
    const poll = async (): Promise<void> => {
      if ((await readETag(target, signal)) !== version.etag) setNewer(await readKey(target, signal))
    }
    const loop = async (): Promise<void> => {
      // This is only an early warning. The save reports its own errors.
      while (!signal.aborted)
        await pause(changePollMs)
          .then(poll)
          .catch(() => {})
    }
    void loop()
    return () => controller.abort()
  }, [version, newer])
  return [newer, setNewer]
}

export function hasOnly({ values: [value, other] }: VersionJson, bytes: Bytes | undefined): boolean {
  if (value === undefined || other !== undefined || value.bytes.length !== bytes?.length) return false
  return value.bytes.every((byte, at) => byte === bytes[at])
}

function causeOf({ values }: VersionJson, newer: VersionJson): string {
  if (newer.values.length > 0) return 'Another client has changed this key since you opened it'
  const hasExpired = values.length > 0 && values.every(({ expiresAtMs = Infinity }) => expiresAtMs <= Date.now())
  return hasExpired ? 'The value has expired' : 'Another client has deleted this key since you opened it'
}

type Props = { target: KeyTarget; version: VersionJson; newer: VersionJson; onReload(): void }

export function NewerNotice({ target, version, newer, onReload }: Props) {
  return (
    <Notice tone="warning" title={causeOf(version, newer)}>
      {keepsSiblings(target.bucket)
        ? newer.values.length > 0 && <p>Saving keeps that write, as a sibling of yours.</p>
        : newer.values.map((value) => <ValueView value={value} name={target.key} label="Newer value" />)}
      <Button isSmall onClick={onReload}>
        Discard my edits and reload
      </Button>
    </Notice>
  )
}
