/**
 * Finds the keys in which two replicas of a partition differ, after their roots have differed.
 *
 *   1. Descends into the nodes whose hashes differ (model/versions/hash-tree.ts). That reads no
 *      tables, once the trees are built.
 *   2. Compares the differing leaves again a moment later.
 *   3. Lists the keys of the leaves that still differ, some leaves at a time.
 *
 * Step 2 avoids listing keys that differ only because a write is in flight. Say this node has just
 * written `a`, and the peer has not received it yet. The leaf of `a` differs, but 50 ms later it is
 * equal, and nothing is listed.
 *
 * A leaf that is equal at any moment of the search needs no repair, even if it differs again later.
 * The exchange read the peer's dot set before the search, and the peer has only gained writes since
 * (otherwise its **boot id**, a number that changes when it restarts or loses data, is new, and the
 * search fails). So at that moment the peer's leaf had each write that the dot set covers, or the
 * write that replaced it, and this node's leaf had the same. Both leaves also had everything that
 * this node had when the exchange began.
 *
 * A request that times out is retried with twice the timeout, because the disk may be slow, or the
 * peer's repair budget exhausted. The search keeps what it has found so far.
 */
import { backoffDelay } from '../../base/backoff.ts'
import { ByteReader, ByteWriter, equalBytes, keyText } from '../../base/bytes.ts'
import type { Clock } from '../../env.ts'
import { isLeaf, leafOfNode, parentOf, treeArity, treeLeaves } from '../../model/versions/hash-tree.ts'
import { type CompareRequest, type CompareResponse, comparedNodesMax } from '../replica/partition-messages.ts'
import type { Replica, ReplicaCall } from '../replica/replica.ts'

export type KeyDifference = {
  readonly bucketId: number
  readonly key: Uint8Array
  /** Whether the key is in this node's listing, and whether it is in the peer's. */
  readonly isHere: boolean
  readonly isThere: boolean
}

/** Tree nodes in ascending order, each with the hashes of both replicas as text. */
type Differing = ReadonlyMap<number, string>

export type TreeSearchOptions = {
  readonly clock: Clock
  readonly partition: number
  readonly own: Pick<Replica, 'compare'>
  readonly peer: Pick<Replica, 'compare'>
  readonly call: ReplicaCall
  /** The boot id in the peer's summary. The search fails if the peer responds with another one. */
  readonly bootId: number | undefined
  /**
   * The **stable** writes in the peer's summary: those that it knows to be on all replicas
   * (model/versions/stability.ts).
   */
  readonly stable: Uint8Array
  /**
   * Whether this node has lost data of the partition. The peer then responds even while a transfer
   * fills its own replica, because that transfer may be waiting for this node's resync.
   */
  readonly isResyncing: boolean
  /** Whether one replica is known to lack writes. Step 2 would then only cost time. */
  readonly expectsDifferences: boolean
  /** Called if one replica seems to lack most keys. Returns true if a transfer brings them. */
  readonly leaveToTransfer: () => boolean
  /** Called with the differences in some leaves. Call `next` once they are repaired. */
  readonly found: (keys: KeyDifference[]) => void
  /** Called last. If the search is not complete, further keys may differ. */
  readonly ended: (isComplete: boolean) => void
}

/** The time that a write needs to reach all replicas, apart from the link between them. */
const confirmationPauseMs = { first: 50, max: 400 } as const
/**
 * Maximum number of times that step 2 runs, each time after twice the pause. A key that is written
 * all the time might never look equal, so its leaf is listed in the end.
 */
const confirmationsMax = 4
/** Timeouts after which a search fails. Each doubles the time that its requests may take. */
const timeoutsMax = 4
/**
 * If more nodes of one level than this are empty on one of the replicas, that replica lacks most
 * keys, and a transfer is faster than repairing them one by one.
 */
const emptyNodesMax = 64
const hashBytes = 8
const emptyHash = keyText(new Uint8Array(hashBytes))

export class TreeSearch {
  readonly #options: TreeSearchOptions
  /**
   * What this node last knew to be stable. A tree leaves out stable deletes, so equal data has
   * different hashes if one replica knows more of them. Each comparison therefore sends this to the
   * peer, which adds what it knows, and then passes the peer's result to this node's replica.
   */
  #stable: Uint8Array
  /** The leaves that differ and are not listed yet, in ascending order. */
  #leaves: readonly number[] = []
  #confirmations = 0
  /** The comparison that waits for its pause to end. */
  #paused: { readonly untilMs: number; readonly leaves: Differing } | undefined
  #timeouts = 0
  #isStopped = false
  /** Whether the replicas differ by more than the writes in flight. */
  hasFound = false

  constructor(options: TreeSearchOptions) {
    this.#options = options
    this.#stable = options.stable
  }

  begin(): void {
    this.#descend([0])
  }

  /** Ends the search without a further callback. */
  stop(): void {
    this.#isStopped = true
  }

  tick(nowMs: number): void {
    const paused = this.#paused
    if (paused === undefined || nowMs < paused.untilMs || this.#isStopped) return
    this.#paused = undefined
    this.#confirm(paused.leaves)
  }

  #descend(parents: readonly number[]): void {
    this.#compareChildren(parents, (differing, emptyCount) => {
      const nodes = [...differing.keys()]
      if (nodes.length === 0) return this.#options.ended(true)
      // A replica may lack many keys although few of its nodes are empty. If over half of the 4,096
      // leaves differ, then at least a few thousand keys do, and possibly all. The tree cannot tell
      // these cases apart, so both count as large.
      const isLarge = emptyCount > emptyNodesMax || nodes.length > treeLeaves / 2
      if (isLarge && this.#options.leaveToTransfer()) {
        this.hasFound = true
        return this.#options.ended(false)
      }
      if (!isLeaf(nodes[0]!)) this.#descend(nodes)
      else if (this.#options.expectsDifferences) this.#list(differing)
      else this.#pause(differing)
    })
  }

  #pause(leaves: Differing): void {
    const pauseMs = backoffDelay(confirmationPauseMs, this.#confirmations)
    this.#paused = { untilMs: this.#options.clock.monotonicMs() + pauseMs, leaves }
  }

  #confirm(before: Differing): void {
    this.#compareChildren([...new Set(before.keys().map(parentOf))], (differing) => {
      const leaves = new Map(differing.entries().filter(([leaf]) => before.has(leaf)))
      // If any hash has changed since the last comparison, writes are still arriving. The remaining
      // leaves may then differ only by writes in flight, so they are compared once more.
      const hasChanged = before.entries().some(([leaf, hashes]) => hashes !== leaves.get(leaf))
      if (hasChanged && leaves.size > 0 && ++this.#confirmations < confirmationsMax) this.#pause(leaves)
      else this.#list(leaves)
    })
  }

  #list(leaves: Differing): void {
    this.#leaves = [...leaves.keys()].map(leafOfNode)
    this.next()
  }

  /** Lists the next leaves, or ends the search. */
  next(): void {
    const { own, peer, found, ended } = this.#options
    if (this.#leaves.length === 0) return ended(true)
    this.hasFound = true
    const leaves = this.#leaves.slice(0, comparedNodesMax)
    this.#request(peer, 'leafKeys', leaves, this.#stable, ({ result, stable }) => {
      const theirs = listingOf(result, leaves.length)
      if (theirs === undefined) return ended(false)
      // A response may cover only the first few of the requested leaves. Only the leaves that both
      // responses cover are compared now, or the keys of the others would look missing.
      this.#request(own, 'leafKeys', leaves.slice(0, theirs.covered), stable, (response) => {
        const mine = listingOf(response.result, theirs.covered)
        if (mine === undefined) return ended(false)
        this.#leaves = this.#leaves.slice(mine.covered)
        found(differencesOf(mine, theirs, leaves[mine.covered - 1]!))
      })
    })
  }

  /** Finds the children of these nodes that differ, and counts those that are empty on one side. */
  #compareChildren(nodes: readonly number[], done: (differing: Differing, emptyCount: number) => void): void {
    const { own, peer, ended } = this.#options
    this.#request(peer, 'children', nodes, this.#stable, ({ result: theirs, stable }) =>
      this.#request(own, 'children', nodes, stable, ({ result: mine }) => {
        // An empty result means that the replica has not built its tree yet. Each request advances
        // the build, so the comparison is repeated until it is done.
        if (theirs.length === 0 || mine.length === 0) return this.#compareChildren(nodes, done)
        if (theirs.length !== mine.length) return ended(false)
        const differing = new Map<number, string>()
        let emptyCount = 0
        for (let index = 0; index < nodes.length * treeArity; index++) {
          const at = index * hashBytes
          if (equalBytes(mine, at, theirs, at, hashBytes)) continue
          const hashes = [mine, theirs].map((all) => keyText(all.subarray(at, at + hashBytes)))
          differing.set(nodes[Math.floor(index / treeArity)]! * treeArity + 1 + (index % treeArity), hashes.join(''))
          if (hashes.includes(emptyHash)) emptyCount++
        }
        done(differing, emptyCount)
      }),
    )
  }

  /** Sends a request to one of the replicas. If it fails, the search ends instead of calling `done`. */
  #request(
    replica: Pick<Replica, 'compare'>,
    of: CompareRequest['of'],
    numbers: readonly number[],
    stable: Uint8Array,
    done: (response: CompareResponse) => void,
  ): void {
    const { partition, own, bootId, isResyncing, call, ended } = this.#options
    const timeoutMs = backoffDelay({ first: call.timeoutMs, max: Number.POSITIVE_INFINITY }, this.#timeouts)
    const request = { partition, of, numbers: encodeNumbers(numbers), stable, isResyncing }
    replica.compare(request, { ...call, timeoutMs }, (error, response) => {
      if (this.#isStopped) return
      if (error?.code === 'TIMEOUT' && ++this.#timeouts < timeoutsMax)
        return this.#request(replica, of, numbers, stable, done)
      // A new boot id means that the peer has restarted or lost data. Its leaves may then lack
      // writes that its earlier dot set covers. If the exchange joined that dot set, this node
      // would treat those writes as deleted.
      if (response === undefined || (replica !== own && response.bootId !== bootId)) return ended(false)
      if (replica === own) this.#stable = response.stable
      done(response)
    })
  }
}

function encodeNumbers(numbers: readonly number[]): Uint8Array {
  const writer = new ByteWriter(2 * numbers.length)
  for (const number of numbers) writer.u16(number)
  return writer.written
}

/** `low` and `high` are the halves of the digest of the key's dots. */
type ListedKey = Pick<KeyDifference, 'bucketId' | 'key'> & Readonly<Record<'leaf' | 'low' | 'high', number>>
/** The keys in the first `covered` leaves of a request, by bucket and key. */
type Listing = { readonly covered: number; readonly keys: ReadonlyMap<string, ListedKey> }

/** Decodes a response to `leafKeys` (engine/shard/command.ts). Undefined if it is malformed. */
function listingOf(bytes: Uint8Array, requestedLeaves: number): Listing | undefined {
  const reader = new ByteReader(bytes)
  const covered = reader.u16()
  const keys = new Map<string, ListedKey>()
  while (!reader.failed && reader.remaining > 0) {
    const leaf = reader.u16()
    const keyBytes = reader.u16()
    const bucketId = reader.u32()
    const low = reader.u32()
    const high = reader.u32()
    const key = reader.raw(keyBytes)
    keys.set(`${bucketId}:${keyText(key)}`, { leaf, bucketId, key, low, high })
  }
  return reader.failed || covered === 0 || covered > requestedLeaves ? undefined : { covered, keys }
}

/** Returns the keys that differ or that only one side has. `theirs` may go beyond `lastLeaf`. */
function differencesOf(mine: Listing, theirs: Listing, lastLeaf: number): KeyDifference[] {
  const differences: KeyDifference[] = []
  for (const [name, { bucketId, key, low, high }] of mine.keys) {
    const other = theirs.keys.get(name)
    if (other?.low === low && other.high === high) continue
    differences.push({ bucketId, key, isHere: true, isThere: other !== undefined })
  }
  for (const [name, { leaf, bucketId, key }] of theirs.keys) {
    if (leaf <= lastLeaf && !mine.keys.has(name)) differences.push({ bucketId, key, isHere: false, isThere: true })
  }
  return differences
}
