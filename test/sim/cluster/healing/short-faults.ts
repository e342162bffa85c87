/**
 * Lets the shared faults strike a cluster that nobody operates. Each ends within seconds, so none
 * causes an eviction by itself.
 */
import type { Fault, FaultTarget, Link } from '../faults/fault.ts'
import { endFaults, sharedFaults } from '../faults/shared-faults.ts'
import { WrongClocks } from '../faults/wrong-clocks.ts'
import type { SimNode } from '../sim-node.ts'
import type { UnattendedCluster } from './unattended-cluster.ts'

const harmlessKinds = [
  ...(['loss', 'repeat', 'delay', 'lag', 'clog', 'partition'] as const),
  ...(['kill', 'power', 'blackout', 'shard', 'pause', 'busy'] as const),
  ...(['diskFull', 'diskError', 'offset', 'oneClock'] as const),
]
/** These lose data of the victim. With a machine that dies as well, that would be two copies. */
const losingKinds = ['damage', 'oldSnapshot'] as const
type Kind = (typeof harmlessKinds)[number] | (typeof losingKinds)[number]

const kindsPerRun = 4
const faultsMs = [20, 400, 1500, 4000]

export class ShortFaults implements FaultTarget {
  readonly #cluster: UnattendedCluster
  readonly options = {}
  readonly leaps: FaultTarget['leaps'] = []
  readonly counts: Record<string, number> = {}
  /** The node that may lose data. */
  victim: SimNode | undefined
  #losingKind: Kind | undefined
  #wrongClocks: WrongClocks | undefined
  isHealed = false

  readonly #table: Readonly<Record<Kind, Fault>> = {
    ...sharedFaults,
    oneClock: {
      isForVictim: true,
      strike: (_, node) => {
        this.#wrongClocks ??= new WrongClocks(this)
        this.#wrongClocks.strike('oneClock', node)
      },
      end: () => this.#wrongClocks?.end(),
    },
  }

  constructor(cluster: UnattendedCluster) {
    this.#cluster = cluster
  }

  get random() {
    return this.#cluster.random
  }

  get events() {
    return this.#cluster.events
  }

  get network() {
    return this.#cluster.network
  }

  get nodes(): readonly SimNode[] {
    return this.#cluster.running.map(({ sim }) => sim)
  }

  /** Draws some kinds of faults, and lets `count` of them strike. Call it before the clients start. */
  begin(victim: SimNode, count: number): void {
    const { random, events } = this
    const kinds: Kind[] = random.shuffle([...harmlessKinds]).slice(0, kindsPerRun)
    if (!this.#cluster.options.losesMachines && random.chance(2, 3)) {
      this.victim = victim
      this.#losingKind = random.pick(losingKinds)
      kinds.push(this.#losingKind)
      victim.takeSnapshot()
    }
    const plan = (left: number): void =>
      events.after(random.between(2000, 8000), () => {
        if (left === 0 || this.isHealed) return
        this.#strike(random.pick(kinds), victim)
        plan(left - 1)
      })
    plan(count)
  }

  /** Makes the victim write a table, which a fault can damage. */
  flushVictim(): void {
    if (this.#losingKind === 'damage') this.victim!.flush()
  }

  /** Often strikes the victim as it returns, before it has handed over anything. */
  greet(node: SimNode): void {
    if (node === this.victim && !this.isHealed && this.random.chance(1, 2)) this.#strike(this.#losingKind!, node)
  }

  end(): void {
    this.isHealed = true
    endFaults(this, this.#table)
  }

  addressOf(node: SimNode): string {
    return this.#cluster.nodeOf(node).address
  }

  stop(node: SimNode, stop: () => void, downMs = this.random.pick(faultsMs)): void {
    if (!node.isUp) return
    stop()
    this.#cluster.startLater(this.#cluster.nodeOf(node), downMs)
  }

  cut(links: readonly Link[]): () => void {
    const cluster = this.#cluster
    return cluster.cut(links.map(([from, to]) => [cluster.nodeOf(from), cluster.nodeOf(to)]))
  }

  #strike(kind: Kind, victim: SimNode): void {
    const { isForVictim, strike, end } = this.#table[kind]
    const node = isForVictim ? victim : this.random.pick(this.nodes)
    this.#cluster.note(`${kind} strikes ${node.name}`)
    this.counts[kind] = (this.counts[kind] ?? 0) + 1
    strike(this, node)
    this.events.after(this.random.pick(faultsMs), () => end?.(this))
  }
}
