/** The schemas of the documents about the cluster. */
import { integer, named, object, text } from './schemas.ts'

const node = object({
  nodeId: text,
  name: text,
  address: text,
  zone: text,
  weight: { type: 'number' },
  state: { enum: ['joining', 'normal', 'leaving'] },
  isAlive: { type: 'boolean' },
  isVoter: { type: 'boolean' },
  partitions: integer,
  joinedAt: integer,
  protocol: integer,
  replaces: text,
})
const integerOrNull = { type: ['integer', 'null'] }
const objects = { type: 'array', items: { type: 'object' } }
const nodeIds = { type: 'array', items: text }
const blocked = object({ partitions: integer, nodes: nodeIds, why: text }, ['partitions', 'nodes', 'why'])
const task = object(
  {
    task: { enum: ['moves', 'repair', 'resync', 'hints', 'leftOver'] },
    about: text,
    unit: text,
    done: integer,
    total: integer,
    left: integer,
    beganMs: integer,
    ratePerSecond: { type: ['number', 'null'] },
    etaMs: integerOrNull,
    waitsOn: { type: 'array', items: object({ nodeId: text, name: text, why: text }, ['nodeId', 'why']) },
  },
  ['task', 'about', 'unit', 'left', 'waitsOn'],
)

const cluster = named(
  'Cluster',
  object(
    {
      clusterId: text,
      epoch: integer,
      nodeId: text,
      isAtRest: { type: 'boolean' },
      stage: text,
      movesLeft: integer,
      blocked,
      partitions: integer,
      voters: { type: 'array', items: text },
      barred: object({ voters: { type: 'array', items: text }, why: text }, ['voters', 'why']),
      members: { type: 'array', items: node },
      planned: objects,
    },
    ['clusterId', 'epoch', 'nodeId', 'isAtRest', 'voters', 'members'],
  ),
)

const nodes = named('Nodes', object({ epoch: integer, nodes: { type: 'array', items: node } }, ['epoch', 'nodes']))

const ring = named(
  'Ring',
  object({ epoch: integer, partitions: { type: 'array', items: { type: 'object' } } }, ['epoch', 'partitions']),
)

const explanation = named(
  'Explanation',
  object({
    epoch: integer,
    bucket: text,
    slot: integer,
    partition: integer,
    stage: text,
    read: { type: 'object' },
    write: { type: 'array', items: { type: 'object' } },
    versions: {
      type: 'array',
      items: object({ nodeId: text, etag: text, values: integer, isDurable: { type: 'boolean' }, error: text }, [
        'nodeId',
      ]),
    },
  }),
)

const plan = named(
  'ClusterPlan',
  object(
    {
      epoch: integer,
      plan: text,
      changes: { type: 'array', items: { type: 'object' } },
      isPossible: { type: 'boolean' },
      isSafe: { type: 'boolean' },
      risks: { type: 'array', items: object({ risk: text, why: text }, ['risk', 'why']) },
      replicasToMove: integer,
      bytesToMove: integerOrNull,
      etaMs: integerOrNull,
      nodes: { type: 'array', items: { type: 'object' } },
    },
    ['epoch', 'isPossible'],
  ),
)

const tasks = named(
  'Tasks',
  object({ epoch: integer, silent: nodeIds, tasks: { type: 'array', items: task } }, ['epoch', 'silent', 'tasks']),
)

const transfers = named(
  'Transfers',
  object({ epoch: integer, silent: nodeIds, stage: text, transfers: objects, hints: objects, leftOver: objects }, [
    'epoch',
    'silent',
    'transfers',
  ]),
)

const repair = named(
  'Repair',
  object(
    {
      epoch: integer,
      silent: nodeIds,
      pairs: { type: 'object', additionalProperties: integer },
      resyncing: integer,
      oldestEqualMs: integerOrNull,
      run: { type: ['object', 'null'] },
      worst: objects,
    },
    ['epoch', 'silent', 'pairs'],
  ),
)

const changed = { anyOf: [object({ epoch: integer, clusterId: text, blocked }, ['epoch']), plan] }

export const documents = { cluster, nodes, ring, explanation, plan, tasks, transfers, repair, changed }
