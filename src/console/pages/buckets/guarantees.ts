/** Says in words what the properties of a bucket guarantee. docs/guides/consistency.md is the reference. */

import type { BucketJson } from '../../../cluster/metadata-documents.ts'
import { BucketLimits } from '../../../config.ts'

/** Returns the size up to which a put stores a value, and up to which edits grow it. */
export function sizeLimitsOf({ conflict, valueBytesMax }: BucketJson): { readonly put: number; readonly edit: number } {
  if (conflict !== 'merge') return { put: valueBytesMax, edit: valueBytesMax }
  return {
    put: Math.min(valueBytesMax, BucketLimits.mergingPutBytesMax),
    edit: Math.min(valueBytesMax, BucketLimits.mergingValueBytesMax),
  }
}

export type Guarantee = {
  readonly topic: 'Reads' | 'Failures' | 'Conflicts' | 'Durability' | 'Expiry'
  readonly text: string
  /** Whether the bucket gives up something that users may expect. */
  readonly isRisk: boolean
}

type Statement = readonly [text: string, isRisk: boolean]

/** Returns the replicas of one site that a level needs while none is down. */
function countOf(level: BucketJson['r'], replicas: number): number {
  if (typeof level === 'number') return level
  if (level === 'one') return 1
  return level === 'all' ? replicas : Math.floor(replicas / 2) + 1
}

const mayDegrade = (level: BucketJson['r'], replicas: number): boolean => level === 'prefer-quorum' && replicas > 1
const spansSites = (level: BucketJson['r']): boolean => level === 'each' || level === 'all'

function reads(bucket: BucketJson, replicas: number, r: number, w: number, sites: number): Statement {
  if (bucket.consistency === 'strong') {
    if (r + w <= replicas) return ['A read may return an old value, unless it asks for a quorum.', true]
    return ['Reads and writes of a key are linearizable: all nodes show them in one order.', false]
  }
  if (r + w <= replicas) return ['A read may miss an acknowledged write.', true]
  const isLocal = sites > 1 && !spansSites(bucket.r) && !spansSites(bucket.w)
  const degrades = mayDegrade(bucket.r, replicas) || mayDegrade(bucket.w, replicas)
  const exception = degrades ? ', unless one of the two says that it is degraded' : ''
  return [`A read sees every write that was acknowledged before it${isLocal ? ' in its site' : ''}${exception}.`, false]
}

function failures(bucket: BucketJson, replicas: number, r: number, w: number, sites: number): Statement {
  if (Math.max(r, w) > replicas)
    return [`${r > replicas ? 'Reads' : 'Writes'} fail: they need more replicas than there are nodes.`, true]
  if (replicas === 1) return ['A key is unavailable while its one node is down.', true]
  const [reading, writing] = [bucket.r, bucket.w].map((level): Statement => {
    if (mayDegrade(level, replicas)) return ['work while one replica is up, and are degraded without a majority', false]
    if (sites > 1 && spansSites(level)) return ['fail while any site is isolated', true]
    const spare = replicas - countOf(level, replicas)
    return spare === 0 ? ['need every replica', true] : [`work with ${spare} of ${replicas} replicas down`, false]
  }) as [Statement, Statement]
  const text =
    reading[0] === writing[0] ? `Reads and writes ${reading[0]}.` : `Reads ${reading[0]}. Writes ${writing[0]}.`
  return [text, reading[1] || writing[1]]
}

function conflicts(
  { consistency, conflict, nonExclusiveNx }: BucketJson,
  isOrdered: boolean,
  degrades: boolean,
): Statement {
  if (consistency === 'strong')
    return ['There are no siblings. Conditions, increments and transactions are exact.', false]
  if (conflict === 'lww')
    return ['Contexts are ignored. Of concurrent writes, only the last by the clock is kept.', true]
  if (conflict === 'merge')
    return [
      'Concurrent increments add up, and sets and maps merge. Of two values for one key or field, the later stays. ' +
        'A delete removes only what it has seen.' +
        (nonExclusiveNx ? ' Two clients can both win SET NX. Keep locks in a strong bucket.' : ''),
      nonExclusiveNx,
    ]
  const kept = 'Concurrent writes with a context are all kept, as siblings.'
  if (!isOrdered) return [`${kept} Clocks order other writes, so a wrong clock can lose one.`, true]
  return [degrades ? `${kept} Clocks order degraded writes without one.` : kept, false]
}

function durability(bucket: BucketJson, replicas: number, w: number): Statement {
  const exception = mayDegrade(bucket.w, replicas) ? ' unless it is degraded' : ''
  const written = `An acknowledged write is on ${w === 1 ? 'one node' : `${w} nodes`}${exception}`
  switch (bucket.durability) {
    case 'sync':
      return [`${written}, and survives a power cut.`, w === 1]
    case 'interval':
      return [`${written}. A power cut may lose the last sync interval.`, true]
    case 'os':
      return [`${written}. A power cut may lose it.`, true]
    case null:
      return [`${written}. It survives a power cut unless the server's --durability is lower than sync.`, w === 1]
  }
}

/** `nodes`: the number of nodes that hold data in this site. A key cannot have more replicas there. */
export function guaranteesOf(
  bucket: BucketJson,
  nodes: number,
  replicationFactor: number,
  sites = 1,
): readonly Guarantee[] {
  const replicas = Math.min(replicationFactor, nodes)
  const [r, w] = [countOf(bucket.r, replicas), countOf(bucket.w, replicas)]
  const expiry = bucket.ttl === null ? 'Values do not expire' : `Values expire after ${bucket.ttl}`
  const isOrdered = 2 * w > replicas && (sites === 1 || spansSites(bucket.w))
  const statements: readonly [Guarantee['topic'], Statement][] = [
    ['Reads', reads(bucket, replicas, r, w, sites)],
    ['Failures', failures(bucket, replicas, r, w, sites)],
    ['Conflicts', conflicts(bucket, isOrdered, mayDegrade(bucket.w, replicas))],
    ['Durability', durability(bucket, replicas, w)],
    ['Expiry', [`${expiry}, unless their write sets a time.`, false]],
  ]
  return statements.map(([topic, [text, isRisk]]) => ({ topic, text, isRisk }))
}
