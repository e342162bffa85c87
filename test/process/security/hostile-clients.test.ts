/** No client can stop a node or starve the others. Each attack is a row: see attack-rig.ts. */
import { test } from 'node:test'
import { lacksFile } from '../../support/facilities.ts'
import { type Attack, withstand } from './attack-rig.ts'
import { connectionAttacks } from './connection-attacks.ts'
import { heavyCommands } from './heavy-commands.ts'

const attacks: readonly Attack[] = [
  ...connectionAttacks,
  ...heavyCommands,
  {
    name: 'endless scripts on 48 connections',
    async run(attacker) {
      const clients = await Promise.all(Array.from({ length: 48 }, () => attacker.redis()))
      await Promise.all(clients.map((client, index) => client.call('EVAL', 'while true do end', 1, `key ${index}`)))
    },
  },
  {
    name: 'scripts that use up their memory',
    async run(attacker) {
      const greedy = "local all = {} while true do all[#all + 1] = string.rep('x', 1e5) .. #all end"
      const clients = await Promise.all(Array.from({ length: 16 }, () => attacker.redis()))
      await Promise.all(clients.map((client, index) => client.call('EVAL', greedy, 1, `key ${index}`)))
    },
  },
]

const skip = lacksFile('/proc/self/status')

for (const attack of attacks) {
  const tier = attack.runsInCi ? '(slow)' : '(nightly)'
  test(`A node withstands ${attack.name} ${tier}`, { skip, timeout: 120_000 }, async (context) => {
    context.diagnostic(await withstand(attack))
  })
}
