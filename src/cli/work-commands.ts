/** `repair`: compares all replicas of a cluster. */
import { SunwiseError } from '../base/errors.ts'
import type { ClusterStatus } from '../cluster/status.ts'
import { type CommandContext, clientOf } from './command-context.ts'
import { show } from './document.ts'

const pollMs = 250

/** Starts a comparison of all replicas, and waits for its end unless `--no-wait` is given. */
export async function repairCommand(context: CommandContext): Promise<void> {
  await using client = clientOf(context)
  const started = await client.repair()
  if (context.options['wait'] === false) return show(context, started, () => 'the repair has started\n')
  for (;;) {
    const status = (await client.cluster('status')) as ClusterStatus
    const task = status.tasks.find(({ kind }) => kind === 'repair')
    const down = status.problems.filter(({ kind }) => kind === 'down').map(({ message }) => message)
    const causes = task?.waitsOn ?? down
    if (causes.length > 0) throw new SunwiseError('NOT_READY', `Cannot compare all replicas: ${causes.join(', ')}`)
    if (task === undefined) return show(context, status, () => 'all replicas are compared\n')
    await new Promise((resolve) => setTimeout(resolve, pollMs))
  }
}
