/** The fake timers of Vitest. Those of Jest and sinon come from the same library. */
import { afterEach, test, vi } from 'vitest'
import { useStores } from '../node/embedded/fake-timers-scenario.ts'

afterEach(() => void vi.useRealTimers())

test('fakes that are installed before Sunwise loads', async () => {
  vi.useFakeTimers({ now: 0 })
  await useStores((ms) => vi.advanceTimersByTime(ms))
})
