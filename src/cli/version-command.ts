import { version } from '../os/version.ts'
import type { CommandContext } from './command-context.ts'
import { show } from './document.ts'

/** Prints the versions of the program and of Node, and the platform. */
export async function versionCommand(context: CommandContext): Promise<void> {
  const { version: node, platform, arch } = process
  await show(context, { version, node, platform, arch }, () => `sunwise ${version} (node ${node}, ${platform} ${arch})`)
}
