/**
 * Makes one gesture cause one action. The first half of a double click may remove a row or close a
 * dialog, and the second half would then hit whatever has taken its place. A held key does the same.
 */

function drop(event: Event): void {
  event.preventDefault()
  event.stopPropagation()
}

export function dropRepeatedGestures(): void {
  let firstTarget: EventTarget | null = null
  const onClick = (event: MouseEvent): void => {
    const target = event.target as Element
    if (event.detail <= 1) firstTarget = target
    // A third click on one button is meant, as when paging. A form may show other facts by then.
    else if (event.detail > 2 && target.closest('button[type=button]')?.contains(firstTarget as Element | null)) return
    // A label passes its click on to its control.
    else if (target.closest('button') || !(firstTarget as Element | null)?.closest('label, a')?.contains(target))
      drop(event)
  }
  const onKeyDown = (event: KeyboardEvent): void => {
    const isNewline = event.target instanceof HTMLTextAreaElement && !event.ctrlKey && !event.metaKey
    if (event.repeat && (event.key === 'Escape' || (event.key === 'Enter' && !isNewline))) drop(event)
  }
  addEventListener('click', onClick, { capture: true })
  addEventListener('keydown', onKeyDown, { capture: true })
}
