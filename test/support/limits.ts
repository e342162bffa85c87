import { Limits } from '../../src/config.ts'

/** Changes limits in this thread until the result is disposed of, so that a small test can reach them. */
export function lowerLimits(limits: Partial<Record<keyof typeof Limits, number>>): Disposable {
  const before = { ...Limits }
  Object.assign(Limits, limits)
  return { [Symbol.dispose]: () => void Object.assign(Limits, before) }
}
