/** What the suite's programs share: choosing cases by name, and the default settings. */
import { InvalidArgumentError } from 'commander'
import { allCases } from './cases/index.ts'
import type { Case, Settings } from './harness/case.ts'

/** Adds the case `name` to `chosen`, or all cases of a group such as `ycsb`. */
export function addCases(name: string, chosen: readonly Case[] = []): Case[] {
  const exact = allCases.filter((each) => each.name === name)
  const cases = exact.length > 0 ? exact : allCases.filter((each) => each.name.startsWith(`${name}-`))
  if (cases.length === 0) throw new InvalidArgumentError('There is no such case. Use --help to list the cases.')
  return [...new Set([...chosen, ...cases])]
}

export function positiveInteger(text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError('Expected a positive integer.')
  return Number(text)
}

export function settingsOf(directory: string, isSmoke: boolean): Settings {
  return { directory, isSmoke, roundMs: isSmoke ? 10 : 500 }
}
