import { supportedVersions, versionsText } from '../cluster/cluster-version.ts'
import { build, version } from '../os/version.ts'
import type { CommandContext } from './command-context.ts'
import { show } from './document.ts'

/** Prints the versions of the program and of Node, the platform, and the supported cluster versions. */
export async function versionCommand(context: CommandContext): Promise<void> {
  const { version: node, platform, arch } = process
  await show(
    context,
    { version, build, clusterVersions: supportedVersions, node, platform, arch },
    () => `sunwise ${build} (${versionsText(supportedVersions)}, node ${node}, ${platform} ${arch})\n`,
  )
}
