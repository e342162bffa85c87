/** The router of a node that is in no cluster, with the parts that a test has to drive. */
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { standalone } from '../../src/buckets/router/standalone.ts'
import { Router } from '../../src/buckets/router.ts'
import { LocalShards, type LocalShardsOptions } from '../../src/cluster/replica/local-shards.ts'
import type { Durability } from '../../src/config.ts'

/** A restarted node keeps its clock. It must not draw the ids of its earlier writes again. */
const runsOfClock = new WeakMap<object, number>()

export class SingleNode extends LocalShards {
  readonly router: Router
  /** Returns a further router, as each thread of a real node has one. */
  readonly createRouter: () => Router
  readonly #standalone: ReturnType<typeof standalone>

  constructor(options: LocalShardsOptions & { readonly clusterKey: Uint8Array; readonly durability: Durability }) {
    super(options)
    this.#standalone = standalone({ ...options, localShards: this }, options.clusterKey)
    const run = (runsOfClock.get(options.clock) ?? 0) + 1
    runsOfClock.set(options.clock, run)
    const random = new SeededRandom(`single node ${run}`)
    this.createRouter = () => new Router({ ...options, random, localShards: this, ...this.#standalone })
    this.router = this.createRouter()
  }

  override tick(): void {
    this.router.tick()
    super.tick()
    this.#standalone.lists.tick()
  }
}
