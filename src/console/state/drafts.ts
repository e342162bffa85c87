/** Knows what the user has typed and not yet saved, and asks before it would vanish. */
import type { RefObject } from 'preact'
import { useLayoutEffect, useRef } from 'preact/hooks'
import { Shared } from './shared.ts'

type Control = HTMLInputElement | HTMLTextAreaElement

/** For each form, the controls that the user has typed in, and the text that each had before. */
const typed = new Map<HTMLFormElement, Map<Control, string>>()

const takesText = (target: EventTarget | null): target is Control =>
  (target as Element).matches('textarea, input:not([type=checkbox], [type=radio])')

/** Notes what is typed in a form. Returns the function to call when that is saved. */
export function useDraft(form: RefObject<HTMLFormElement | null>, isKept: boolean): () => void {
  useLayoutEffect(() => {
    if (!isKept) return
    const element = form.current!
    const controls = new Map<Control, string>()
    const note = ({ type, target }: Event): void => {
      // A choice of a file has no `beforeinput`.
      if (takesText(target) && !controls.has(target)) controls.set(target, type === 'input' ? '' : target.value)
    }
    element.addEventListener('beforeinput', note)
    element.addEventListener('input', note)
    typed.set(element, controls)
    return () => void typed.delete(element)
  }, [])
  return () => {
    typed.get(form.current!)?.clear()
    // The user may have tried to leave while the save was under way.
    if (!hasDraft()) answerQuestion(true)
  }
}

function draftsIn(scope: Node): Control[] {
  return [...typed.values()]
    .flatMap((controls) => [...controls])
    .filter(([control, before]) => scope.contains(control) && control.value !== before)
    .map(([control]) => control)
}

export const hasDraft = (scope: Node = document): boolean => draftsIn(scope).length > 0

/** Returns `value`, but while `isHeld` the one from before. So a load cannot pull a form from under the user. */
export function useHeld<Value>(value: Value, isHeld: boolean): Value {
  const last = useRef(value)
  if (!isHeld) last.current = value
  return last.current
}

/** The open question. It takes the user's answer. */
export const discardQuestion = new Shared<((isDiscarded: boolean) => void) | undefined>(undefined)

export function answerQuestion(isDiscarded: boolean): void {
  const resolve = discardQuestion.value
  discardQuestion.set(undefined)
  resolve?.(isDiscarded)
}

/** Resolves with whether the controls within `scope` may vanish. Asks the user if one has a draft. */
export async function mayDiscard(scope: Node = document): Promise<boolean> {
  const drafts = draftsIn(scope)
  if (drafts.length === 0) return true
  // An earlier question is replaced, and its action never follows.
  const isDiscarded = await new Promise<boolean>((resolve) => discardQuestion.set(resolve))
  if (isDiscarded) for (const control of drafts) typed.get(control.form!)?.delete(control)
  return isDiscarded
}

/** Wraps an action that removes the forms within `scope`. */
export function discarding(action: () => void, scope?: RefObject<Element | null>): () => void {
  return () => void mayDiscard(scope?.current ?? document).then((may) => may && action())
}

addEventListener('beforeunload', (event) => hasDraft() && event.preventDefault())
