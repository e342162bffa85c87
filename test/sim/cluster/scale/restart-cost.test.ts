/** Member lists and reports grow with the cluster, so a node that starts must not fetch them from all members. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { seedPullsMax } from '../../../../src/cluster/membership/membership.ts'
import { decodeMessage } from '../../../../src/cluster/membership/messages.ts'
import { afterChannel, Channel, channelOfMessage } from '../../../../src/cluster/replica/peer-network.ts'
import { epochQueriesMax } from '../../../../src/member/lifecycle/latest-epoch.ts'
import { ClusterSim } from '../cluster-sim.ts'

test('A member that restarts fetches member lists and reports from only some of the others (slow)', () => {
  const sim = new ClusterSim({ seed: 'restart cost', nodes: 28, operations: 0, faults: [] })
  sim.start()
  sim.passUntilNoticed()
  sim.pass(1000)
  const restarted = sim.nodes.at(-1)!
  restarted.kill()
  const [pulled, queried] = [new Set<string>(), new Set<string>()]
  const { deliver } = sim.network
  sim.network.deliver = (from, to, bytes) => {
    const channel = from === restarted.name ? channelOfMessage(bytes) : undefined
    if (channel === Channel.membership && decodeMessage(afterChannel(bytes))?.type === 'pull') pulled.add(to)
    if (channel === Channel.reports) queried.add(to)
    deliver(from, to, bytes)
  }
  restarted.start()
  assert.ok(sim.passUntil(() => restarted.lifecycle.state === 'serving', 2000))
  // One more pull may go to a member that gossip has not reported yet.
  assert.ok(pulled.size >= seedPullsMax && pulled.size <= seedPullsMax + 1, `${pulled.size} pulls`)
  assert.equal(queried.size, epochQueriesMax + sim.topology.voters.length)
  sim.passUntilNoticed()
  sim.dispose()
})
