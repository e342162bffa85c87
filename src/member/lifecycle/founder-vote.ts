/**
 * Stores the founder that a node has voted for (cluster/membership/admission.ts). Say A and B both
 * run `cluster init`, and reach only C. If C voted for A and forgot that in a crash, it would vote
 * for B too, and each would found a cluster.
 */

import * as v from 'valibot'
import { Codec } from '../../base/codec.ts'
import { hexId } from '../../base/shape.ts'
import type { Founder } from '../../cluster/membership/admission.ts'
import type { Catalog } from '../../env.ts'

const rowKey = 'founder'
export const founderCodec = new Codec(1, v.object({ nodeId: hexId, clusterId: hexId }))

export class FounderVote {
  readonly #catalog: Catalog
  #isSaving = false
  /** The vote that is durable. */
  founder: Founder | undefined

  /** @throws CATALOG_CORRUPT */
  constructor(catalog: Catalog) {
    this.#catalog = catalog
    this.founder = founderCodec.decodeRow(rowKey, catalog.get(rowKey))
  }

  /** Calls `saved` once a vote is durable. It may never call it, because a founder repeats its request. */
  save(founder: Founder | undefined, saved: () => void): void {
    if (this.#isSaving) return
    if (founder === undefined || founder.nodeId === this.founder?.nodeId) return saved()
    const row = { nodeId: founder.nodeId, clusterId: founder.clusterId }
    this.#isSaving = true
    this.#catalog.commit([{ op: 'put', key: rowKey, value: founderCodec.encode(row) }], (error) => {
      this.#isSaving = false
      if (error !== undefined) return
      this.founder = row
      saved()
    })
  }
}
