/** Checks the version of Node. This file must load in an old Node too. */

/** Must match `engines` in package.json. */
export const nodeVersionMin = '22.15'

/** `version` is a text such as `v22.15.0`, with or without the `v`. */
export function isNodeTooOld(version: string): boolean {
  const [major, minor] = version.replace(/^v/, '').split('.').map(Number) as [number, number]
  const [majorMin, minorMin] = nodeVersionMin.split('.').map(Number) as [number, number]
  return major < majorMin || (major === majorMin && minor < minorMin)
}

/** The message for the user. Undefined if Node is new enough. */
export const nodeProblem: string | undefined = isNodeTooOld(process.versions.node)
  ? `Sunwise needs Node ${nodeVersionMin} or later; this is ${process.versions.node}`
  : undefined
