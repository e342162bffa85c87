/** `cluster keep`: overrides the stop of a node that another cluster expects (member/lifecycle/empty-founding.ts). */
import { SunwiseError } from '../../base/errors.ts'
import { pinFiles } from '../../node/data-directory/pinned-files.ts'
import { checkPlatform } from '../../os/platform.ts'
import type { CommandContext } from '../command-context.ts'
import { show } from '../document.ts'

/** Changes the directory itself, because the node refuses to start. */
export async function clusterKeepCommand(context: CommandContext): Promise<void> {
  checkPlatform()
  const { dataDir } = context.settings
  if (dataDir === undefined) throw new SunwiseError('BAD_CONFIG', 'cluster keep needs the --data-dir of the node')
  await using pin = await pinFiles(dataDir)
  if (pin.record === undefined)
    throw new SunwiseError(
      'DIRECTORY_LOCKED',
      `Cannot change "${dataDir}" while a node runs on it; stop the node first`,
    )
  await pin.record.deleteEmptyFounding()
  const { clusterId } = pin.source.identity
  await show(context, { clusterId }, () => `the node keeps cluster ${clusterId}; start it again\n`)
}
