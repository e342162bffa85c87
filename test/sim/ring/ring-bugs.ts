/**
 * Deliberate bugs in replication (see ../deliberate-bugs.ts). The simulated ring must catch each.
 */
import type { DeliberateBug } from '../deliberate-bugs.ts'

const ringTest = (name: string) => ({ file: 'test/sim/ring/ring-sim.test.ts', name: `RingSim: ${name}` })
const answers = (name: string) => ({ file: 'test/sim/ring/write-answers.test.ts', name: `Answers: ${name}` })
const failover = (name: string) => ({ file: 'test/sim/ring/write-failover.test.ts', name: `Coordinator: ${name}` })
const hintStoreTest = (name: string) => ({
  file: 'test/replication/repair/hint-store.test.ts',
  name: `HintStore: ${name}`,
})
const mergeCommand = (name: string) => ({ file: 'test/shard/merge-command.test.ts', name: `Shard: ${name}` })
const regression = (name: string) => ({ file: 'test/sim/ring/regressions.test.ts', name: `Regression: ${name}` })
const topologyRegression = (name: string) => ({
  file: 'test/sim/ring/regressions-topology.test.ts',
  name: `Regression: ${name}`,
})
const topologyCase = (name: string) => ({
  file: 'test/sim/ring/topology-cases.test.ts',
  name: `Topology cases: ${name}`,
})
const hintRecord = (name: string) => ({ file: 'test/shard/hint-record.test.ts', name: `Shard: ${name}` })
const allFaults = ringTest('all faults together cause no lost writes, resurrected deletes or stale quorum reads')
const listsTest = (name: string) => ({ file: 'test/sim/ring/list-sim.test.ts', name: `Lists: ${name}` })
const listsOfOthers = listsTest('a quorum of incomplete replicas lists each live key once, in order')

const chainTest = (name: string) => ({ file: 'test/cluster/topology/chain.test.ts', name: `Chain: ${name}` })

const bucketsTest = (name: string) => ({ file: 'test/sim/ring/buckets-sim.test.ts', name: `Buckets: ${name}` })

const sessionsTest = (name: string) => ({ file: 'test/sim/ring/session-sim.test.ts', name: `Sessions: ${name}` })

const ownReads = (name: string) => ({ file: 'test/sim/ring/own-reads.test.ts', name: `Own reads: ${name}` })
const ownReadsOfLosses = ownReads('a node that lost data answers nothing locally until it is repaired')

export const ringBugs: readonly DeliberateBug[] = [
  {
    what: 'answers on its other threads from a partition that lacks what the others have',
    patches: [
      {
        of: 'OwnReads',
        from: '    if (reader.isResyncing?.(partition) === true) return undefined\n',
        to: '',
      },
    ],
    test: ownReadsOfLosses,
  },
  {
    what: 'answers what it read of a partition that was dropped meanwhile',
    patches: [
      {
        of: 'OwnReads',
        from: 'return board.at(partition) === shown ? answer : undefined',
        to: 'return answer',
      },
    ],
    test: {
      file: 'test/replication/coordinator/own-reads.test.ts',
      name: 'OwnReads does not answer from partitions that are incomplete, moved away or being dropped',
    },
  },
  {
    what: 'forgets of a session what its token has no room for',
    patches: [{ of: 'bounded', from: '      left.add(key)\n      leaves(key)\n', to: '      left.add(key)\n' }],
    test: sessionsTest('guarantees hold when the token has room for only a few keys'),
  },
  {
    what: 'forgets what a session had written before, where its next write meets a replica that missed it',
    patches: [
      {
        of: 'afterWrite',
        from: 'dots: joinDots(lastDots(set, actors), missed),',
        to: 'dots: lastDots(set, actors),',
      },
    ],
    test: {
      file: 'test/versions/session-token.test.ts',
      name: 'afterWrite() keeps earlier dots that the new write does not replace',
    },
  },
  {
    what: 'has data read of replicas that come forward in a list, before they have what a bucket with fewer replicas keeps',
    patches: [
      {
        of: 'listsToCatchUp',
        from: 'new Set(counts.map((n) => Math.min(n, longest)))',
        to: 'new Set(counts.map(() => longest))',
      },
    ],
    test: bucketsTest('a bucket with fewer replicas loses no keys when a node leaves'),
  },
  {
    what: 'votes on the next members though it has lost what it voted',
    patches: [
      {
        of: 'Chain',
        from: "if (!this.#isNamed(topology)) return answer({ type: 'barred', ballot: request.ballot })",
        to: "if (voteless(request)) return answer({ type: 'barred', ballot: request.ballot })",
      },
      {
        of: 'epochOf',
        from: 'function epochOf(',
        to: 'const voteless = (request: ChainRequest): boolean => request.ballot.counter < 0\n\nfunction epochOf(',
      },
    ],
    test: chainTest('a voter that lost its disk votes again only after an epoch names its new id'),
  },
  {
    what: 'takes an earlier copy of its votes for all that it voted',
    patches: [
      {
        of: 'rememberedAcceptor',
        from: 'return acceptor.place === place ? acceptor.id : undefined',
        to: 'return place.length >= 0 ? acceptor.id : undefined',
      },
    ],
    test: chainTest('a voter restored from an earlier copy does not vote under its old id'),
  },
  {
    what: 'names its ballots by its node, so that after the loss of its disk one ballot stands for two proposals',
    patches: [
      {
        of: 'Chain',
        from: 'acceptor: () => this.#acceptor',
        to: 'acceptor: () => options.nodeId',
      },
    ],
    test: chainTest('a node that lost its disk does not reuse its ballots'),
  },
  {
    what: 'begins the operations of a batch on one key beside each other',
    patches: [
      {
        of: 'Batch',
        from: '      if (before === undefined) this.#ready.push(index)',
        to: '      if (before === undefined || index > 0) this.#ready.push(index)',
      },
    ],
    test: {
      file: 'test/replication/coordinator/batch.test.ts',
      name: 'runBatch() applies operations on one key in request order, whatever the order of answers',
    },
  },
  {
    what: 'forgets with a restart up to where it gave times to writes',
    patches: [{ of: 'ReservedTimes', from: 'this.#clock.begin(this.#reserved)', to: '' }],
    test: regression('clock set back. The last write wins over an older one that arrives late'),
  },
  {
    what: 'gives a write the time of the clock, whatever times were given before',
    patches: [
      {
        of: 'TimestampClock',
        from: 'Math.max(now, this.#mark, wanted, latest + 1)',
        to: 'Math.max(now, wanted, latest + 1)',
      },
    ],
    test: regression('clock set back. The last write wins over an older one that arrives late'),
  },
  {
    what: 'acknowledges writes with times whose reservation a power cut may take',
    patches: [
      {
        of: 'Store',
        from: 'if (sync || isFirstBehindTimes)',
        to: 'if (sync)',
      },
    ],
    test: {
      file: 'test/shard/shard-last-write.test.ts',
      name: 'Shard: with lww, timestamps keep increasing after a power cut with the clock set back',
    },
  },
  {
    what: 'follows the time of a peer however far it is ahead',
    patches: [
      {
        of: 'TimestampClock',
        from: ' || timestamp > Math.max(Math.floor(nowMs), this.#hostMs) + this.#aheadMsMax) return',
        to: ' || nowMs < 0) return',
      },
    ],
    test: {
      file: 'test/versions/timestamp-clock.test.ts',
      name: 'TimestampClock: follows remote timestamps only up to the maximum clock difference',
    },
  },
  {
    what: 'gives a write that may have been done to the next replica',
    patches: [
      {
        of: 'QuorumCoordinator',
        from: "if (error === undefined || error.outcome !== 'none') return done(error, written)",
        to: 'if (error === undefined) return done(error, written)',
      },
    ],
    test: failover('a write with an unknown outcome is not retried on the next replica'),
  },
  {
    what: 'takes all writes before the last one of a client for seen',
    patches: [
      {
        of: 'Shard',
        from: 'readContext(this.store.actors, i32, at, hasDot ? contextCount - 1 : contextCount)',
        to: 'readContext(this.store.actors, i32, at, contextCount)',
      },
    ],
    test: answers('a replica that cannot fetch the last write of a client keeps it as a sibling'),
  },
  {
    what: 'puts what another replica has in the place of what is there',
    patches: [
      {
        of: 'Shard',
        from: '    const local = this.store.setAt(old)\n    let next =',
        to: '    const local = this.store.setAt(old)\n    let next = old !== 0 ? incoming :',
      },
    ],
    test: allFaults,
  },
  {
    what: 'replaces with a context what the context does not cover',
    patches: [{ of: 'update', from: '  const replaced = context ?? set.vector', to: '  const replaced = set.vector' }],
    test: allFaults,
  },
  {
    what: 'forgets the vector of the losing side of a merge',
    patches: [
      {
        of: 'merge',
        from: '  const vector = joinVectors(a.vector, b.vector)\n  return isUnchanged',
        to: '  const vector = a.vector.length > 0 ? joinVectors(a.vector, versions.map(({ actor, counter }) => ({ actor, counter })).filter((entry, index, all) => all[index + 1]?.actor !== entry.actor)) : b.vector\n  return isUnchanged',
      },
    ],
    test: {
      file: 'test/versions/causal-histories.test.ts',
      name: 'Causal histories: version sets show exactly the maximal writes seen, and converge',
    },
  },
  {
    what: 'issues dots of the same actor again after a power cut took unsynced writes, and does not heed what it hears of its own',
    patches: [
      {
        of: 'SimNode',
        from: '    if (mayLackWrites) this.#actor = this.#newActor()\n',
        to: '',
      },
      {
        of: 'Shard',
        from: 'if (counterOf(incoming.vector, this.store.actor) >= this.store.nextCounter(partition)) {',
        to: 'if (counterOf(incoming.vector, this.store.actor) < 0) {',
      },
    ],
    test: ringTest('a node that lost unsynced writes never reuses a dot'),
  },
  {
    what: 'gives a blind write for other replicas a counter that the key has had',
    patches: [{ of: 'Shard', from: '(isDelete || this.#isAhead(old, partition))', to: 'isDelete' }],
    test: mergeCommand('a blind write that would reuse a counter is refused, and requests a new actor'),
  },
  {
    what: 'replaces the versions that a hint holds by those that come later',
    patches: [
      {
        of: 'Shard',
        from: 'const value = held === undefined ? incoming : mergeHintValues(held, incoming)',
        to: 'const value = held === undefined ? incoming : incoming.length > 0 ? incoming : mergeHintValues(held, incoming)',
      },
    ],
    test: hintStoreTest('merges new hints with stored ones that are not loaded yet'),
  },
  {
    what: 'gives a hint a dot of its partition',
    patches: [
      {
        of: 'Shard',
        from: '      noCounter,\n',
        to: '      (() => { const of = this.#options.partitionOfSlot(u8[start + 2]! | (u8[start + 3]! << 8)); const next = this.store.nextCounter(of) + noCounter; this.store.useCounter(of, next); return next })(),\n',
      },
    ],
    test: hintRecord('storing a hint does not change the counter or the clock of its partition'),
  },
  {
    what: 'gives a hint a dot, and tells the clock of its partition',
    patches: [
      {
        of: 'noCounter',
        from: 'const noCounter = 0\n',
        to: 'const noCounter = 7\n',
      },
      {
        of: 'PartitionClocks',
        from: 'if (clock === undefined || recordBucket(i32, at) === hintBucketId) return',
        to: 'if (clock === undefined) return',
      },
    ],
    test: hintRecord('storing a hint does not change the counter or the clock of its partition'),
  },
  {
    what: 'keeps what is left of hints that were removed, as of versions that other replicas may have',
    patches: [
      {
        of: 'isForgettable',
        from: '  if (recordBucket(i32, at) === hintBucketId) return isDeleted\n',
        to: '',
      },
    ],
    test: hintRecord('memory and log reclaim the space of dropped hints'),
  },
  {
    what: 'forgets a delete that one replica has not got yet',
    patches: [
      {
        of: 'stableOf',
        from: 'reduce((least, bases) => Math.min(least, counterOf(bases, actor)), counter)',
        to: 'reduce((least, bases) => Math.max(least, counterOf(bases, actor)), counter)',
      },
    ],
    test: regression('gc grace. Deletes hold although a replica was down for weeks'),
    foundBySeed: 1_000_156,
  },
  {
    what: 'turns what has expired into tombstones although replicas compare it',
    patches: [
      {
        of: 'ExpirySweep',
        from: '(!staysAsItIs && this.#mayExpire(address, epochMs))',
        to: '(staysAsItIs || this.#mayExpire(address, epochMs)) && this.#mayExpire(address, epochMs)',
      },
    ],
    test: regression('expiry. Clock skew does not bring expired values back or trigger repairs'),
  },
  {
    what: 'forgets what has expired on the fastest clock',
    patches: [
      {
        of: 'stableOf',
        from: 'Math.min(...replicas.map(({ nowMs }) => nowMs))',
        to: 'Math.max(...replicas.map(({ nowMs }) => nowMs))',
      },
    ],
    test: {
      file: 'test/versions/stability.test.ts',
      name: 'stableOf() returns the lowest base per actor and omits actors unknown to a replica',
    },
  },
  {
    what: 'does not heed that it hears of writes of its own actor that it never made',
    patches: [
      {
        of: 'Shard',
        from: 'if (counterOf(incoming.vector, this.store.actor) >= this.store.nextCounter(partition)) {',
        to: 'if (counterOf(incoming.vector, this.store.actor) < 0) {',
      },
    ],
    test: mergeCommand('merging an unknown version of its own actor makes the shard take a new actor'),
  },
  {
    what: 'reads from newcomers that have compared what they have with one old replica alone',
    patches: [
      {
        of: 'workOf',
        from: 'needed: majorityOf(list.length) - (',
        to: 'needed: 1 - (',
      },
    ],
    test: {
      file: 'test/cluster/topology/moves.test.ts',
      name: 'workOf(): a new replica compares its data with a majority of the old replicas',
    },
  },
  {
    what: 'decides an epoch with less than a majority of the voters',
    patches: [
      {
        of: 'Proposer',
        from: 'return Math.floor(nodes / 2) + 1',
        to: 'return Math.ceil(nodes / 2) - 1 || 1',
      },
    ],
    test: topologyRegression('reconfiguration in a partition. In every shape, nodes agree and writes survive'),
  },
  {
    what: 'removes a member that is down though only that one may have some writes',
    patches: [
      {
        of: 'left',
        from: 'const missing = isDown ? ',
        to: 'const missing = isDown && topology.epoch === 0 ? ',
      },
    ],
    test: topologyRegression('reconfiguration in a partition. Where a majority is gone, changes must be forced'),
  },
  {
    what: 'lets the last write win in every bucket when replicas meet',
    patches: [
      {
        of: 'Shard',
        from: 'if (u8[start + 1]! & CommandFlag.lastWriteWins) next = resolveLastWriteWins(next, this.store.actors)',
        to: 'next = resolveLastWriteWins(next, this.store.actors)',
      },
    ],
    test: topologyRegression('split brain with both sides writing. Acknowledged writes become siblings'),
  },
  {
    what: 'takes a datagram whose checksum does not hold',
    patches: [
      {
        of: 'decodeDatagram',
        from: "  if (crc32(bytes.subarray(0, bytes.length - 4)) !== readU32(bytes, bytes.length - 4)) return 'checksum'\n",
        to: '',
      },
    ],
    test: topologyRegression('gossip with a flipped bit. Every single-bit error is detected'),
  },
  {
    what: 'asks for the ring with every message that tells of a later epoch',
    patches: [
      {
        of: 'Chain',
        from: ' || this.#nowMs < this.#nextQuestionMs)\n',
        to: ')\n',
      },
    ],
    test: topologyRegression('all fetch the ring at once. Nodes catch up within 10 s with few messages'),
  },
  {
    what: 'proposes what it wants itself though something else may be decided already',
    patches: [
      {
        of: 'Proposer',
        from: 'return highest === undefined ? this.#own : highest.value',
        to: 'return highest === undefined || highest.value !== undefined ? this.#own : highest.value',
      },
    ],
    test: topologyRegression('reads of what is being decided. A change is visible only once it is decided'),
  },
  {
    what: 'waits for ever for a newcomer that died',
    patches: [
      {
        of: 'MoveDriver',
        from: 'if (nowMs - this.#silentSinceMs >= this.#parameters.abortAfterMs) this.#change(',
        to: 'if (nowMs - this.#silentSinceMs >= 1e12) this.#change(',
      },
    ],
    test: topologyCase('a move to a dead node aborts after a minute, and completes when it returns'),
  },
  {
    what: 'removes a member by force, and leaves moves under way where they are',
    patches: [
      {
        of: 'forceRemove',
        from: 'const back = canBeTakenBack(partition.stage) ? rolledBack(partition, epoch) : partition',
        to: 'const back = partition',
      },
    ],
    test: topologyCase('a forced removal during a move loses no quorum writes'),
  },
  {
    what: 'refuses whoever is one stage of a move behind',
    patches: [
      {
        of: 'fenceOf',
        from: "if (request.epoch < replica.fence) return 'requestBehind'",
        to: "if (request.epoch < replica.epoch) return 'requestBehind'",
      },
    ],
    test: topologyCase('writes from a coordinator that is one stage behind survive the move'),
  },
  {
    what: 'says of a change that another one beat that it was made',
    patches: [
      {
        of: 'Proposals',
        from: "if (topology.changes.includes(pending.change)) return this.#settle(pending, { type: 'decided', topology })",
        to: "return this.#settle(pending, { type: 'decided', topology })",
      },
    ],
    test: topologyRegression('split brain without a fault. Only one of many concurrent changes succeeds'),
  },
  {
    what: 'convicts others of what came late while it was stopped itself',
    patches: [
      {
        of: 'Membership',
        from: '    if (passedMs > this.#parameters.pauseMs) this.#wasPaused(passedMs, nowMs)\n',
        to: '',
      },
    ],
    test: topologyRegression('slow member. A node that stalls for 5 s does not make others look dead'),
  },
  {
    what: 'tells other replicas no dead keys in a list',
    patches: [{ of: 'Lists', from: 'withDead: forReplica', to: 'withDead: forReplica && limit === 0' }],
    test: listsOfOthers,
  },
  {
    what: 'never speaks to members of which it has not heard since its start',
    patches: [
      {
        of: 'Membership',
        from: 'if (strangers.length > 0) this.#pull(',
        to: 'if (strangers.length < 0) this.#pull(',
      },
    ],
    test: topologyRegression('nodes that restarted during a network partition find each other afterwards'),
  },
  {
    what: 'takes for written to a table what a shard was writing when it ended',
    patches: [
      {
        of: 'SimNode',
        from: '    this.#jobs = undefined\n',
        to: '',
      },
    ],
    test: {
      file: 'test/sim/ring/shard-loss.test.ts',
      name: 'Ring: a shard that ends during a flush recovers the records from its log',
    },
  },
]
