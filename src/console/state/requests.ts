/** Hooks that give a component the state of a request. */
import { useEffect, useRef, useState } from 'preact/hooks'
import { ApiError } from '../api.ts'
import { sentence } from '../format.ts'
import { toast } from './toasts.ts'

export type Load<Value> = {
  /** The last value that arrived. It outlasts a reload, also one that fails, but not a change of the inputs. */
  readonly value: Value | undefined
  /** When it arrived. */
  readonly atMs: number | undefined
  /** Why the last attempt failed. */
  readonly error: Error | undefined
  /** Whether the first attempt or a `reload` is under way. */
  readonly isLoading: boolean
  reload(): void
}

const refreshMs = 2000

/** Whether the same request may succeed later. A 401 ends with the next login. */
const mayPass = (error: unknown): boolean =>
  error instanceof ApiError && (error.status >= 500 || [0, 401, 408, 429].includes(error.status))

/**
 * Runs `load` at first, and again when one of `inputs` changes. Inputs are compared as JSON. While
 * the tab is visible, it repeats a load that has failed for a passing reason, and any load that `isLive`.
 */
export function useLoad<Value>(
  load: (signal: AbortSignal) => Promise<Value>,
  inputs: readonly unknown[],
  { isLive = false } = {},
): Load<Value> {
  type Result = { key: string; round: number; value?: Value; atMs?: number; error?: Error }
  const key = JSON.stringify(inputs)
  const [round, setRound] = useState(0)
  const [result, setResult] = useState<Result>()
  useEffect(() => {
    const controller = new AbortController()
    const { signal } = controller
    /** Resolves with whether to repeat it. */
    const attempt = (): Promise<boolean> =>
      load(signal).then(
        (value) => {
          if (!signal.aborted) setResult({ key, round, value, atMs: Date.now() })
          return isLive
        },
        (error) => {
          if (!signal.aborted) setResult((last) => ({ ...(last?.key === key && last), key, round, error }))
          return isLive || mayPass(error)
        },
      )
    const loop = async (): Promise<void> => {
      while (!signal.aborted && (await attempt())) await pause(refreshMs)
    }
    void loop()
    return () => controller.abort()
  }, [key, round])
  const current = result?.key === key ? result : undefined
  return {
    value: current?.value,
    atMs: current?.atMs,
    error: current?.error,
    isLoading: current?.round !== round,
    reload: () => setRound((last) => last + 1),
  }
}

/** Resolves after this time, but not while the tab is hidden. */
export async function pause(durationMs: number): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, durationMs))
  if (document.hidden)
    await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }))
}

export type AsyncAction<Inputs extends unknown[]> = {
  readonly isBusy: boolean
  readonly error: Error | undefined
  /** Does nothing while an earlier run is under way. */
  run(...inputs: Inputs): void
}

/** Wraps a change that the user starts. An error that comes after its component has gone is a toast. */
export function useAction<Inputs extends unknown[]>(act: (...inputs: Inputs) => unknown): AsyncAction<Inputs> {
  const [{ isBusy, error }, setState] = useState<{ isBusy: boolean; error?: Error }>({ isBusy: false })
  // A second event can come before the next render.
  const now = useRef({ isBusy: false, isGone: false }).current
  useEffect(() => () => void Object.assign(now, { isGone: true }), [])
  const run = async (...inputs: Inputs): Promise<void> => {
    if (now.isBusy) return
    now.isBusy = true
    setState({ isBusy: true })
    try {
      await act(...inputs)
      setState({ isBusy: false })
    } catch (thrown) {
      setState({ isBusy: false, error: thrown as Error })
      if (now.isGone) toast(sentence((thrown as Error).message), 'critical')
    }
    now.isBusy = false
  }
  return { isBusy, error, run }
}

/** Returns an event handler that calls `run`, and keeps the browser from submitting the form itself. */
export function submitting(run: (event: SubmitEvent) => void): (event: SubmitEvent) => void {
  return (event) => {
    event.preventDefault()
    run(event)
  }
}
