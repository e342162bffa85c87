/** Hooks that give a component the state of a request. */
import { useEffect, useState } from 'preact/hooks'

export type Load<Value> = {
  /** The loaded value. It is kept during `reload`, and cleared when the inputs change. */
  readonly value: Value | undefined
  readonly error: Error | undefined
  readonly isLoading: boolean
  reload(): void
}

/** Runs `load` at first, and again when one of `inputs` changes. Inputs are compared as JSON. */
export function useLoad<Value>(load: (signal: AbortSignal) => Promise<Value>, inputs: readonly unknown[]): Load<Value> {
  const key = JSON.stringify(inputs)
  const [round, setRound] = useState(0)
  const [result, setResult] = useState<{ key: string; round: number; value?: Value; error?: Error }>()
  useEffect(() => {
    const controller = new AbortController()
    const { signal } = controller
    load(signal).then(
      (value) => signal.aborted || setResult({ key, round, value }),
      (error) => signal.aborted || setResult({ key, round, error }),
    )
    return () => controller.abort()
  }, [key, round])
  const current = result?.key === key ? result : undefined
  return {
    value: current?.value,
    error: current?.error,
    isLoading: current?.round !== round,
    reload: () => setRound((last) => last + 1),
  }
}

export type AsyncAction<Inputs extends unknown[]> = {
  readonly isBusy: boolean
  readonly error: Error | undefined
  /** Does nothing while an earlier run is under way. */
  run(...inputs: Inputs): void
}

/** Wraps a change that the user starts. */
export function useAction<Inputs extends unknown[]>(act: (...inputs: Inputs) => unknown): AsyncAction<Inputs> {
  const [{ isBusy, error }, setState] = useState<{ isBusy: boolean; error?: Error }>({ isBusy: false })
  const run = async (...inputs: Inputs): Promise<void> => {
    if (isBusy) return
    setState({ isBusy: true })
    try {
      await act(...inputs)
      setState({ isBusy: false })
    } catch (thrown) {
      setState({ isBusy: false, error: thrown as Error })
    }
  }
  return { isBusy, error, run }
}

/** Returns an event handler that calls `run`, and keeps the browser from submitting the form itself. */
export function submitting(run: () => void): (event: Event) => void {
  return (event) => {
    event.preventDefault()
    run()
  }
}
