/** Deliberate bugs in the lifecycle of a member. The simulator catches all of them. */
import type { Bug } from './bug.ts'

const lifecycle = 'src/member/lifecycle/member-lifecycle.ts'
const rule = (name: string) => ({ file: 'test/sim/cluster/lifecycle/lifecycle-rules.test.ts', name })
const story = (name: string) => ({
  file: 'test/sim/cluster/lifecycle/lifecycle-run.test.ts',
  name: `Lifecycle: the story ${name} ends well despite faults`,
})

export const bugs: readonly Bug[] = [
  {
    name: 'acknowledges a founding before it is stored',
    patch: { file: lifecycle, find: 'this.#initDone = done', replace: 'done(undefined, founded)' },
    test: rule('A cluster survives a power cut right after its founding was acknowledged'),
  },
  {
    name: 'forgets its vote for a founder in a crash',
    patch: { file: lifecycle, find: 'stored === undefined && founder !== undefined', replace: 'false' },
    test: rule('A node that crashes after its vote does not vote for a second founder'),
  },
  {
    name: 'remembers its membership only once it serves',
    patch: { file: lifecycle, find: 'this.#recordMember()', replace: "this.state === 'serving' && $&" },
    test: rule('A node that is removed before it has served does not join again by itself'),
  },
  {
    name: 'serves at a start without the latest epoch',
    patch: { file: lifecycle, find: 'if (!canServe && nowMs < untilMs) return', replace: '' },
    test: rule('A member that was removed while it was down does not serve until an operator adds it'),
  },
  {
    name: 'serves on after it has left its cluster',
    patch: { file: lifecycle, find: "else if (this.state === 'serving') this.#leave()", replace: '' },
    test: story('leave'),
  },
]
