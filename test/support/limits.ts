import { type LimitName, limitGroups } from '../../deploy/limit-groups.ts'

/** How often a limit has got another value in this thread. */
export let limitChanges = 0

/** Changes limits in this thread until the result is disposed of, so that a small test can reach them. */
export function lowerLimits(limits: Partial<Record<LimitName, number>>): Disposable {
  const restoring = new DisposableStack()
  for (const [name, value] of Object.entries(limits)) {
    const group = Object.values(limitGroups).find((each) => name in each) as Record<string, number>
    restoring.adopt(group[name]!, (before) => Object.assign(group, { [name]: before }))
    if (group[name] !== value) limitChanges++
    group[name] = value
  }
  return restoring
}
