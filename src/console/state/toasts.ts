import { Shared } from './shared.ts'

type Toast = { readonly id: number; readonly text: string; readonly tone: 'ok' | 'warning' | 'critical' }

export const toasts = new Shared<readonly Toast[]>([])
let lastId = 0

/** Shows the outcome of a change for a few seconds. */
export function toast(text: string, tone: Toast['tone'] = 'ok'): void {
  const id = ++lastId
  toasts.set([...toasts.value.slice(-2), { id, text, tone }])
  setTimeout(() => toasts.set(toasts.value.filter((other) => other.id !== id)), tone === 'ok' ? 4000 : 10_000)
}
