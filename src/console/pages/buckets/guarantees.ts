/** Says in words what the properties of a bucket guarantee. docs/consistency.md is the reference. */

export type Level = 'one' | 'quorum' | 'all' | number

/** A bucket as `/v1/buckets` returns it. */
export type BucketJson = {
  readonly name: string
  readonly consistency: 'available' | 'strong'
  readonly r: Level
  readonly w: Level
  readonly sloppy: boolean
  readonly conflict: 'siblings' | 'lww'
  readonly durability: 'sync' | 'interval' | 'os' | null
  readonly ttl: string | null
  readonly valueBytesMax: number
  readonly nonAtomicMulti: boolean
}

export type Guarantee = {
  readonly topic: 'Reads' | 'Failures' | 'Conflicts' | 'Durability' | 'Expiry'
  readonly text: string
  /** Whether the bucket gives up something that users may expect. */
  readonly isRisk: boolean
}

type Statement = readonly [text: string, isRisk: boolean]

function countOf(level: Level, replicas: number): number {
  return typeof level === 'number' ? level : { one: 1, quorum: Math.floor(replicas / 2) + 1, all: replicas }[level]
}

function reads({ consistency, sloppy }: BucketJson, replicas: number, r: number, w: number): Statement {
  if (consistency === 'strong') {
    if (r + w <= replicas) return ['A read may return an old value, unless it asks for a quorum.', true]
    return ['Reads and writes of a key are linearizable: all nodes show them in one order.', false]
  }
  if (r + w <= replicas) return ['A read may miss an acknowledged write.', true]
  if (sloppy) return ['A read may miss a write that another node accepted while a replica was down.', true]
  return ['A read sees every write that was acknowledged before it.', false]
}

function failures(sloppy: boolean, replicas: number, r: number, w: number): Statement {
  if (Math.max(r, w) > replicas)
    return [`${r > replicas ? 'Reads' : 'Writes'} fail: they need more replicas than there are nodes.`, true]
  if (replicas === 1) return ['A key is unavailable while its one node is down.', true]
  const survive = (needed: number): string =>
    needed === replicas ? 'need every replica' : `work with ${replicas - needed} of ${replicas} replicas down`
  if (sloppy) return [`Reads ${survive(r)}. Other nodes accept writes while one replica is up.`, r === replicas]
  const text = r === w ? `Reads and writes ${survive(r)}.` : `Reads ${survive(r)}. Writes ${survive(w)}.`
  return [text, Math.max(r, w) === replicas]
}

function conflicts({ consistency, conflict }: BucketJson, isOrdered: boolean): Statement {
  if (consistency === 'strong')
    return ['There are no siblings. Conditions, increments and transactions are exact.', false]
  if (conflict === 'lww')
    return ['Contexts are ignored. Of concurrent writes, only the last by the clock is kept.', true]
  const kept = 'Concurrent writes with a context are all kept, as siblings.'
  return isOrdered ? [kept, false] : [`${kept} Clocks order other writes, so a wrong clock can lose one.`, true]
}

function durability(bucket: BucketJson, w: number): Statement {
  const written = `An acknowledged write is on ${w === 1 ? 'one node' : `${w} nodes`}`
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

/** `nodes`: the number of nodes that hold data. A key cannot have more replicas than that. */
export function guaranteesOf(bucket: BucketJson, nodes: number, replicationFactor: number): readonly Guarantee[] {
  const replicas = Math.min(replicationFactor, nodes)
  const [r, w] = [countOf(bucket.r, replicas), countOf(bucket.w, replicas)]
  const expiry = bucket.ttl === null ? 'Values do not expire' : `Values expire after ${bucket.ttl}`
  // A sloppy write needs a node that is no replica of the key.
  const isSloppy = bucket.sloppy && nodes > replicas
  const statements: readonly [Guarantee['topic'], Statement][] = [
    ['Reads', reads(bucket, replicas, r, w)],
    ['Failures', failures(isSloppy, replicas, r, w)],
    ['Conflicts', conflicts(bucket, replicas === 1 || (2 * w > replicas && !isSloppy))],
    ['Durability', durability(bucket, w)],
    ['Expiry', [`${expiry}, unless their write sets a time.`, false]],
  ]
  return statements.map(([topic, [text, isRisk]]) => ({ topic, text, isRisk }))
}
