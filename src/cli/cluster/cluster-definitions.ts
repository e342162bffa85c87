/** Declares the commands that show and change a cluster. */
import { admin, client, clientSettings, definer } from '../definition.ts'

const change = definer(clientSettings, {
  '--dry-run': 'show what would move and the risks, and change nothing',
  '--yes': 'accept the risks without asking',
})

export const clusterCommands = {
  status: admin('status|info', 'say whether all is well, and show each node and all work in progress', {
    '--wait <duration>': 'wait at most this long until all is well and no work is left',
    '--watch': 'show each change, until Ctrl-C',
  }),
  top: admin(
    'top',
    'show the busiest buckets, users and keys of the last minute, why requests were slow, and what was refused',
  ),
  repair: admin('repair', 'compare all replicas, repair differences, and wait until that is done', {
    '--no-wait': 'return at once',
  }),
  compact: admin(
    'compact [bucket]',
    'remove deleted and replaced values from the files of all members, and free their space. Default: all buckets',
    { '--cancel <id>': 'end a compaction that is running' },
  ),
  clusterMembers: client(
    'members',
    'show the ids, addresses, weights and votes of the members, and the waiting and evicted nodes',
  ),
  clusterRing: client('ring', 'show the replicas of the partitions. -o json lists each partition'),
  clusterExplain: client('explain <key>', 'show where a key is stored, and what each replica has'),
  clusterInit: admin('init', 'found a cluster. Run this once, at one of the waiting nodes'),
  clusterRecover: admin(
    'recover',
    'give barred voters their votes back while another member is down. Keeps all members',
  ),
  clusterUpgrade: admin(
    'upgrade',
    'switch to the newest formats that all nodes support, also on a single node. No node can be rolled back after that',
  ),
  clusterAdd: change('add [nodes...]', 'add waiting nodes. Without a name, add the node at --endpoint', {
    '--site <name>': 'add this site, with all its waiting nodes',
  }),
  clusterLeave: change('leave <nodes...>', 'remove running nodes after they have sent their data to the others'),
  clusterStay: change('stay <node>', 'cancel the removal or replacement of a node'),
  clusterReplace: change('replace <node> <by>', 'replace a node with a waiting one'),
  clusterAdjust: change('adjust <node>', 'change the weight or the zone of a node', {
    '--weight <number>': 'share of the data, relative to the other nodes',
    '--zone <name>': 'failure domain of the node, such as its rack',
    '--without-zone': 'take the node out of its zone',
  }),
  clusterRemove: change(
    'remove [nodes...]',
    'remove nodes that are down and will not come back, or evicted or waiting nodes; a running node leaves',
    {
      '--site <name>': 'remove all nodes of this site, after they have handed over their data',
      '--force': 'remove lost nodes or a lost site at once, even if they had the only copy of some writes',
    },
  ),
  clusterHome: change('home [site]', 'show or move the home site of strong buckets', {
    '--span': 'let their quorums span all sites, so that they survive the loss of one. Needs three sites',
  }),
  clusterReplicas: change('replicas [count]', 'show or set the number of replicas of each key'),
  clusterHealAfter: admin(
    'heal-after [duration]',
    'show or set how long a member is down before the others rebuild its replicas, such as 10m, or off',
  ),
}
