/**
 * Finds the listed records that a read could have returned too, so that a watcher need not read
 * those keys (`ListRequestOptions.verifies`).
 *
 * Say a write has reached only A. A list of A and B shows it, but repairs nothing, so a later list
 * of B and C goes back to the older value. A record is therefore **verified** only where a read
 * would respond without a repair and without a leader:
 *
 * - All replicas that responded have that record, and the partition has stayed in its stage.
 * - While the partition moves, they include a majority of its new replicas (available/reads.ts).
 * - In a strong bucket, the record is settled and chosen, by the rule of strong/strong-read.ts. A
 *   list has no terms, so its replicas are asked for their promises afterwards. It has no proofs
 *   either, so a record of an earlier term is verified only if this node is one of those replicas.
 *
 * The page names all other keys as `unverified`, also deleted ones, and the caller reads them.
 */
import { type ListRules, QuorumList, type QuorumListOptions } from '../cluster/coordinator/quorum-list.ts'
import type { Found, FoundPage } from '../cluster/found.ts'
import { ListedRecords } from '../cluster/listed-records.ts'
import { maskOf } from '../cluster/masks.ts'
import { levelCodeOf, meetsLevel, quorumLevel } from '../cluster/quorum.ts'
import { type ReplicaPlans, scopeOfLevelCode } from '../cluster/replica/replica-plan.ts'
import type { Dots } from '../engine/frames/key-record.ts'
import { intentKeyOf } from '../engine/shard/reserved-keys.ts'
import type { Callback, ListRequestOptions, Receipt, ResolvedBucket } from '../model/requests.ts'
import type { ChosenRecords } from './strong/chosen-records.ts'
import { epochOf } from './strong/term.ts'

export type VerifiedListOptions = QuorumListOptions & {
  readonly replicaPlans: Pick<ReplicaPlans, 'of' | 'changedAt'>
  readonly chosenRecords: Pick<ChosenRecords, 'proofsOf'>
}

/** The records of one partition from one round. They have the same receipt. */
type Part = { readonly partition: number; readonly receipt: Receipt; readonly nodes: readonly string[] }
type IsVerified = (found: Found) => boolean

/** If a replica takes longer, the caller reads the keys instead. */
const promiseCall = { purpose: 'client', timeoutMs: 1000 } as const
const unknownTerm = Number.POSITIVE_INFINITY

export class VerifiedList extends QuorumList {
  readonly #options: VerifiedListOptions
  readonly #records = new ListedRecords()

  constructor(options: VerifiedListOptions) {
    super(options)
    this.#options = options
  }

  override list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<FoundPage>, rules?: ListRules) {
    if (options.verifies !== true) return super.list(bucket, options, done, rules)
    const level = levelCodeOf(options.r ?? bucket.r)
    const isLinearizable = bucket.consistency === 'strong' && level !== 1
    // A proof holds only for records that are read after it.
    const proofs = isLinearizable ? this.#options.chosenRecords.proofsOf(bucket.id) : []
    const verify: Callback<FoundPage> = (error, page) => {
      if (page === undefined) return done(error, undefined)
      const parts = partsOf(page)
      const respond = (ruleOf: (part: Part) => IsVerified): void =>
        done(undefined, verifiedPage(page, new Map(parts.map((part) => [part.receipt, ruleOf(part)]))))
      if (!isLinearizable) return respond((part) => this.#availableRule(part, level))
      this.#readPromises(bucket, parts, (promised) =>
        respond((part) => this.#strongRule(part, promised.get(part)!, proofs[part.partition])),
      )
    }
    // A delete that has reached only one replica hides a key, although a read may still return it.
    super.list(bucket, { ...options, withDeleted: true }, verify, rules)
  }

  #availableRule({ partition, receipt, nodes }: Part, level: number): IsVerified {
    const { replicaPlans } = this.#options
    const plan = replicaPlans.of(partition, scopeOfLevelCode(level))
    const outlastsMove =
      plan.groups.length <= plan.readGroups.length || meetsLevel(plan.groups, quorumLevel, maskOf(plan.nodes, nodes))
    // Such reads make no promise about later ones.
    const mayGoBack = level === 1 || receipt.degraded
    const isStable = mayGoBack || (outlastsMove && replicaPlans.changedAt(partition) <= receipt.epoch)
    return () => isStable
  }

  #strongRule({ partition, receipt, nodes }: Part, promised: number, anyProof: Dots | undefined): IsVerified {
    const { replicaPlans, self, clock } = this.#options
    const plan = replicaPlans.of(partition, 'strong')
    const stage = replicaPlans.changedAt(partition)
    const isMajority = meetsLevel(plan.readGroups, quorumLevel, maskOf(plan.nodes, nodes))
    if (!isMajority || promised === unknownTerm || stage > receipt.epoch) return () => false
    const isMoving = plan.groups.length > 1
    const proof = nodes.includes(self) && epochOf(promised) <= stage ? anyProof : undefined
    const { record } = this.#records
    return (found) => {
      this.#records.load(found.record)
      const isChosen = (!isMoving && promised <= record.term) || (proof !== undefined && record.isCoveredBy(proof))
      return isChosen && record.isSettled(clock)
    }
  }

  /**
   * Gets the highest term that the replicas of each part have promised. Promises only grow, so it
   * is at least the one that held during the list.
   */
  #readPromises({ id }: ResolvedBucket, parts: readonly Part[], done: (promised: Map<Part, number>) => void): void {
    const promised = new Map<Part, number>()
    // The extra 1 ends the call even if there are no parts.
    let left = parts.reduce((sum, { nodes }) => sum + nodes.length, 1)
    for (const part of parts) {
      const key = { bucketId: id, key: intentKeyOf(part.partition) }
      for (const node of part.nodes)
        this.#options.replicas.of(node).promisedTerm(key, promiseCall, (_error, term = unknownTerm) => {
          promised.set(part, Math.max(promised.get(part) ?? 0, term))
          if (--left === 0) done(promised)
        })
    }
    if (--left === 0) done(promised)
  }
}

function partsOf({ found }: FoundPage): Part[] {
  return found
    .filter(({ receipt }, index) => receipt !== found[index - 1]?.receipt)
    .map(({ partition, receipt }) => ({ partition, receipt, nodes: receipt.nodes!.map(({ node }) => node) }))
}

function verifiedPage(page: FoundPage, rules: ReadonlyMap<Receipt, IsVerified>): FoundPage {
  const isVerified = page.found.map((found) => found.isAgreed && rules.get(found.receipt)!(found))
  return {
    ...page,
    keys: page.keys.filter((_, index) => isVerified[index]),
    found: page.found.filter((_, index) => isVerified[index]),
    unverified: page.keys.filter((_, index) => !isVerified[index]),
  }
}
