/** Declares the commands that run on a host. */
import { certificateDaysDefault } from '../../config.ts'
import { clientSettings, definer, local } from '../definition.ts'
import { settingNames } from '../settings.ts'
import { devNodesMax } from './dev-ports.ts'

const serverSettings = settingNames.filter(
  (name) => name === 'insecure' || (name !== 'output' && !clientSettings.includes(name)),
)

/** Default data directory of commands that work with the data of `dev`. */
export const devDirectory = './data/dev'
const dev = definer(serverSettings, {}, { dataDir: devDirectory })
const directory = definer(['dataDir'], {}, { dataDir: devDirectory })

export const nodeCommands = {
  start: definer(serverSettings, {})('start', 'run a server'),
  dev: dev('dev', 'run a server or a small cluster on this machine, to try things out', {
    '--nodes <count>': `number of nodes, 1 to ${devNodesMax} (default: 1). With --sites: in each site (default: 3)`,
    '--sites <count>': 'run 2 or 3 sites, which you can disconnect in the console',
    '--merging-db <number>':
      'with --sites: a Redis database that all sites can write. Its SET NX is not a lock, and its MULTI is not atomic',
  }),
  doctor: dev('doctor', 'check the machine and the data directory for common problems'),
  cert: local(
    'cert <hosts...>',
    'create a TLS certificate for each host, and an authority if there is none. A host is its comma-separated names and IP addresses',
    {
      '--dir <directory>': 'directory of the authority and the certificates (default: certs)',
      '--days <count>': `days until the certificates expire (default: ${certificateDaysDefault})`,
      '--clients-only': 'the certificates can serve clients, such as at a proxy, but cannot join a cluster',
    },
  ),
  checkpoint: directory(
    'checkpoint <directory>',
    'copy the store in --data-dir to a new data directory, also while it runs. Not for members of a cluster',
  ),
  verify: directory('verify', 'check all tables and logs of a data directory for damage'),
  clusterKeep: definer(['dataDir'], {})(
    'keep',
    'let a node keep its new cluster, after it has stopped because another cluster expects a member at its address',
  ),
  version: local('version', 'print versions'),
}
