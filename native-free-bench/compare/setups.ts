/** The setups of Sunwise whose CPU time per operation can be compared. */
import { allCases } from '../cases/index.ts'
import type { Case, Settings, Start, System, Unit } from '../harness/case.ts'
import { isInstalled } from '../harness/run-case.ts'

/** Figures in these units say how fast a steady load of equal operations is served. */
const unitsOfCost: readonly Unit[] = ['op/s', 'ns/op', 'µs/op']

/** Returns why the CPU time per operation would not tell what a case measures, if that is so. */
export function refusalOf({ unit, startsEmpty, startsCold, needsAllCores }: Case): string | undefined {
  if (!unitsOfCost.includes(unit)) return `it measures "${unit}", not the speed of a steady load`
  if (startsEmpty) return 'each of its rounds starts a new store'
  if (startsCold) return 'it measures waiting for the disk'
  if (needsAllCores) return 'it needs all cores'
  return undefined
}

/** Returns the setups of Sunwise in a case, such as with TLS, by their labels. */
export function setupsOf({ name, sunwise, baselines }: Case): Map<string, Start> {
  const others = baselines.filter((baseline) => baseline.name === 'Sunwise' && isInstalled(baseline))
  return new Map([[name, sunwise], ...others.map(({ usage, start }) => [`${name} (${usage})`, start] as const)])
}

/** Starts the setup with this label. Runs in the process of one side, which generates its load. */
export function startSetup({ label, settings }: { label: string; settings: Settings }): Promise<System> {
  return new Map(allCases.flatMap((each) => [...setupsOf(each)])).get(label)!(settings)
}
