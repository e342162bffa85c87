/** The steps of the soak: a steady load on three nodes, and a fourth that joins halfway. */
import { setTimeout as delay } from 'node:timers/promises'
import { SocketSender } from '../load/socket-sender.ts'
import { LongRun, type LongRunOptions } from './long-run.ts'
import type { Recording } from './recording.ts'
import { bucketOf, SoakWorkload } from './soak-workload.ts'

export type SoakOptions = LongRunOptions & {
  /** Duration of the steady load. A join that takes more than a third of it makes the run longer. */
  readonly durationMs: number
}

export async function runSoak(options: SoakOptions): Promise<Recording> {
  await using run = await LongRun.start('soak', options)
  const { recorder, cluster } = run
  const workload = new SoakWorkload(await run.fill(bucketOf))
  const sixthMs = options.durationMs / 6
  await run.underLoad(new SocketSender(cluster.ports, workload.next), async (stopLoad) => {
    for (const step of ['start', 'early', 'before join'] as const) await recorder.step(step, () => delay(sixthMs))
    const lateAtMs = performance.now() + 2 * sixthMs
    await run.join()
    await recorder.step('after join', () => delay(Math.max(0, lateAtMs - performance.now())))
    await recorder.step('late', () => delay(sixthMs).then(stopLoad))
  })
  return run.end()
}
