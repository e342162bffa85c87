/**
 * Keeps the focus in the page when its element goes, as the button of a waiting node does once the
 * node has joined. The focus moves to what contained it. Returns a function that ends this.
 */
export function keepFocusIn(page: HTMLElement): () => void {
  let focused: Node | null = null
  const remember = ({ target }: Event): void => {
    focused = target as Node
  }
  const observer = new MutationObserver((records) => {
    if (document.activeElement !== document.body) return
    const removal = records.findLast(({ removedNodes }) => [...removedNodes].some((node) => node.contains(focused)))
    if (!(removal?.target instanceof HTMLElement)) return
    removal.target.tabIndex = -1
    removal.target.focus({ preventScroll: true })
  })
  page.addEventListener('focusin', remember)
  observer.observe(page, { childList: true, subtree: true })
  return () => {
    page.removeEventListener('focusin', remember)
    observer.disconnect()
  }
}
