/** The groups of limits in src/config.ts, for the build, the documentation and the tests. */
import * as config from '../src/config.ts'

type Groups = Pick<typeof config, Extract<keyof typeof config, `${string}Limits`>>

export type LimitName = { [Group in keyof Groups]: keyof Groups[Group] }[keyof Groups]

export const limitGroups = Object.fromEntries(
  Object.entries(config).filter(([name]) => name.endsWith('Limits')),
) as Groups
