/**
 * Runs scenarios. A scenario is a transcript: commands for a simulated cluster, each followed by
 * its output. The transcripts beside this file are documentation first. scenarios.test.ts also runs
 * them and compares every line. `node test/scenarios/scenario.ts FILE` prints one with its current
 * output.
 *
 *   > nodes COUNT [...]          starts a cluster; every key has 3 replicas, or COUNT if that is less
 *                                [lww] [members=COUNT]: the other nodes are not members
 *                                [degrades]: the default level is prefer-quorum, and not quorum
 *                                [sites=2]: the second half of the nodes is in another site
 *   > put NODE KEY VALUE [...]   [with NAME]: the context of an earlier get
 *                                [w=LEVEL] [ttl=MS]
 *   > delete NODE KEY [...]      [with NAME] [w=LEVEL]
 *   > get NODE KEY [...]         [r=LEVEL] [as NAME]: stores the context under a name
 *   > batch NODE OP; OP; ...     each OP is put KEY VALUE, get KEY or delete KEY
 *   > list NODE [...]            [prefix=TEXT] [limit=COUNT] [values] [r=LEVEL]
 *                                [as NAME]: stores the cursor; [with NAME]: continues after it
 *   > kill NODE | power NODE | wipe NODE | start NODE | pause NODE MS
 *   > cut NODE NODE | mend       cuts a link in both directions; restores all links
 *   > refuse NODE | accept NODE  its shard refuses all writes for lack of space; accepts them again
 *   > clock NODE MS              moves its wall clock forward or back
 *   > join NODE | leave NODE [down] | replace NODE NODE [down] | remove NODE | abort
 *                                asks the first running member to change the members, or to abort
 *                                the current moves; remove: by force, without the data that only
 *                                this node has
 *   > until STAGE KEY | rest     waits until the partition of a key is at a stage of its move;
 *                                until nothing moves
 *   > members                    shows the members, and nodes that use another epoch
 *   > place KEY                  shows which nodes hold a key, and where it moves to
 *   > wait MS                    lets time pass
 *   > notice                     waits until every node knows which other nodes are up
 *   > dump KEY                   shows each replica: value@actor.counter, and the vector
 *   > hints                      shows the hints that nodes keep for others
 *
 * The header of a transcript says what it shows, and where that is in the sources:
 *
 *   # Shows: one or more sentences.
 *   # Where: what happens, FILE: name; what happens next, OTHER_FILE.
 */

import { readFileSync } from 'node:fs'
import type { SunwiseError } from '../../src/base/errors.ts'
import { abortMoves, movesLeft } from '../../src/cluster/topology/moves.ts'
import type { ChangeOutcome, TopologyChange } from '../../src/cluster/topology/proposals.ts'
import { changeMembers, forceRemove, type MemberChange } from '../../src/cluster/topology/transitions.ts'
import { decodeSet } from '../../src/engine/storage/portable-record.ts'
import type {
  DataOperation,
  DataOperationResult,
  ListPage,
  QuorumLevel,
  ReadResponse,
  Receipt,
  WriteResponse,
} from '../../src/model/requests.ts'
import { ActorRegistry } from '../../src/model/versions/actor-registry.ts'
import type { VectorEntry } from '../../src/model/versions/version-set.ts'
import { acceptorOf, ClusterSim, idOf, nameOf } from '../sim/cluster/cluster-sim.ts'
import type { SimNode } from '../sim/cluster/sim-node.ts'
import { textOf, toBytes } from '../support/bytes.ts'

const responseTimeoutMs = 6000
const pauseMs = 600_000
/** Maximum time for all moves of a change. */
const movesMs = 600_000

/** Runs the commands of a transcript. Returns the transcript with the actual output. */
export function runScenario(text: string): string {
  const single = [...text.matchAll(/^> (?:put|delete|get) \S+ (\S+)/gm)].map(([, key]) => key!)
  const batched = [...text.matchAll(/^> batch \S+ (.*)$/gm)].flatMap(([, list]) =>
    list!.split('; ').map((each) => each.split(' ')[1]!),
  )
  const keys = [...single, ...batched]
  const scenario = new Scenario([...new Set(keys)])
  const lines: string[] = []
  for (const line of text.split('\n')) {
    if (line.startsWith('> ')) lines.push(line, ...scenario.run(line.slice(2)).map((said) => `  ${said}`))
    else if (line === '' || line.startsWith('#')) lines.push(line)
  }
  return lines.join('\n')
}

class Scenario {
  readonly #keys: readonly string[]
  #sim: ClusterSim | undefined
  readonly #contexts = new Map<string, Uint8Array | undefined>()
  readonly #cursors = new Map<string, Uint8Array | undefined>()
  /** Names actors a, b, c in the order in which they appear. */
  readonly #actors = new ActorRegistry()

  constructor(keys: readonly string[]) {
    this.#keys = keys
  }

  run(command: string): string[] {
    const [verb, ...words] = command.split(' ')
    if (verb === 'nodes') {
      const [count] = words
      this.#sim = new ClusterSim({
        seed: 'scenario',
        nodes: Number(count),
        operations: 0,
        faults: [],
        keys: this.#keys,
        exchangePauseMs: 10_000,
        isSteady: true,
        degrades: words.includes('degrades'),
        ...(words.includes('sites=2') && { sites: [Number(count) / 2, Number(count) / 2] }),
        conflict: words.includes('lww') ? 'lww' : 'siblings',
        members: numberOf(words, 'members') ?? Number(count),
      })
      this.#sim.start()
      this.#sim.pass(1000)
      return []
    }
    const [first = '', second = '', third = ''] = words
    switch (verb) {
      case 'put':
        return this.#write(first, second, third, words.slice(3))
      case 'delete':
        return this.#write(first, second, undefined, words.slice(2))
      case 'get':
        return this.#get(first, second, words.slice(2))
      case 'kill':
        this.#node(first).kill()
        return []
      case 'power':
        this.#node(first).cutPower()
        return []
      case 'wipe':
        this.#node(first).loseDisk()
        return []
      case 'start':
        this.#node(first).start()
        this.#cluster.pass(1000)
        // A member serves once the others have reported its latest writes, or have not responded in
        // time.
        if (this.#node(first).node.topologyLog.topology !== undefined)
          this.#cluster.passUntil(() => this.#node(first).node.topology !== undefined, 1000)
        return []
      case 'pause':
        this.#node(first).pause(Number(second))
        return []
      case 'cut':
        this.#cluster.network.cut(first, second)
        this.#cluster.network.cut(second, first)
        return []
      case 'mend':
        this.#cluster.network.mend()
        return []
      case 'refuse':
        this.#node(first).refusalOneIn = 1
        return []
      case 'accept':
        this.#node(first).refusalOneIn = 0
        return []
      case 'batch':
        return this.#batch(first, words.slice(1).join(' ').split('; '))
      case 'list':
        return this.#list(first, words.slice(1))
      case 'clock':
        this.#node(first).clock.jumpEpoch(Number(second))
        return []
      case 'join':
        return this.#changeMembers({ type: 'join', nodeId: idOf(first), address: first, acceptor: acceptorOf(first) })
      case 'leave':
        return this.#changeMembers({ type: 'leave', nodeId: idOf(first), isDown: second === 'down' })
      case 'replace': {
        const joiner = { nodeId: idOf(second), address: second, acceptor: acceptorOf(second) }
        return this.#changeMembers({ type: 'replace', leaver: idOf(first), isDown: third === 'down', joiner })
      }
      case 'remove':
        return this.#change((topology) => forceRemove(topology, idOf(first)))
      case 'abort':
        return this.#change((topology) => abortMoves(topology, topology.wave))
      case 'until':
        return this.#until(() => this.#cluster.assignmentOf(second).stage === first)
      case 'rest':
        return this.#until(() => this.#cluster.isAtRest)
      case 'members':
        return this.#members()
      case 'place':
        return this.#place(first)
      case 'notice':
        this.#cluster.passUntilNoticed()
        return []
      case 'wait':
        this.#cluster.pass(Number(first))
        return []
      case 'dump':
        return this.#dump(first)
      case 'hints':
        return this.#hints()
      default:
        throw new Error(`No such command: ${command}`)
    }
  }

  get #cluster(): ClusterSim {
    if (this.#sim === undefined) throw new Error('A scenario begins with "nodes"')
    return this.#sim
  }

  #node(name: string): SimNode {
    const node = this.#cluster.nodes.find((each) => each.name === name)
    if (node === undefined) throw new Error(`No such node: ${name}`)
    return node
  }

  #write(at: string, key: string, value: string | undefined, words: readonly string[]): string[] {
    const options = {
      context: this.#contextOf(words),
      w: levelOf(words, 'w'),
      ttlMs: numberOf(words, 'ttl'),
      timeoutMs: 3000,
    }
    const { bucket } = this.#cluster
    const said = this.#wait<WriteResponse>(at, ({ router }, done) => {
      if (value === undefined) router.mutate(bucket, { op: 'delete', key: toBytes(key), options }, done)
      else router.mutate(bucket, { op: 'put', key: toBytes(key), value: toBytes(value), options }, done)
    })
    if (typeof said === 'string') return [said]
    return [`ok${said.siblings > 1 ? `, ${said.siblings} siblings` : ''}; ${receiptText(said.receipt)}`]
  }

  #get(at: string, key: string, words: readonly string[]): string[] {
    const options = { r: levelOf(words, 'r'), timeoutMs: 3000 }
    const said = this.#wait<ReadResponse>(at, ({ router }, done) =>
      router.get(this.#cluster.bucket, toBytes(key), options, done),
    )
    if (typeof said === 'string') return [said]
    const name = words[words.indexOf('as') + 1]
    if (words.includes('as') && name !== undefined) this.#contexts.set(name, said.context)
    const values = said.values.map(({ value }) => textOf(value))
    return [`${values.length === 0 ? '(nothing)' : values.join(', ')}; ${receiptText(said.receipt)}`]
  }

  #batch(at: string, texts: readonly string[]): string[] {
    const operations = texts.map((text): DataOperation => {
      const [op, key = '', value = ''] = text.split(' ')
      if (op === 'put') return { op, key: toBytes(key), value: toBytes(value) }
      if (op !== 'get' && op !== 'delete') throw new Error(`No such operation: ${text}`)
      return { op, key: toBytes(key) }
    })
    const said = this.#wait<readonly DataOperationResult[]>(at, ({ router }, done) =>
      router.batch(this.#cluster.bucket, operations, { timeoutMs: 3000 }, done),
    )
    if (typeof said === 'string') return [said]
    return said.map((result, index) => `${texts[index]}: ${batchResultText(result)}`)
  }

  #list(at: string, words: readonly string[]): string[] {
    const after = words[words.indexOf('with') + 1]
    if (words.includes('with') && this.#cursors.get(after!) === undefined) throw new Error(`No cursor "${after}"`)
    const options = {
      prefix: toBytes(words.find((word) => word.startsWith('prefix='))?.slice('prefix='.length) ?? ''),
      limit: numberOf(words, 'limit') ?? 100,
      values: words.includes('values'),
      r: levelOf(words, 'r'),
      cursor: words.includes('with') ? this.#cursors.get(after!) : undefined,
      timeoutMs: 3000,
    }
    const said = this.#wait<ListPage>(at, ({ router }, done) => router.list(this.#cluster.bucket, options, done))
    if (typeof said === 'string') return [said]
    const name = words[words.indexOf('as') + 1]
    if (words.includes('as') && name !== undefined) this.#cursors.set(name, said.cursor)
    const shown = said.keys.map(({ key, response }) => {
      const values = response?.values.map(({ value }) => textOf(value)).join(', ')
      return values === undefined ? textOf(key) : `${textOf(key)}: ${values}`
    })
    const { acks, replicas } = said.receipt!
    const end = said.cursor === undefined ? 'that is all' : 'and more'
    return [...(shown.length === 0 ? ['(nothing)'] : shown), `${end}; ${acks} of ${replicas} replicas`]
  }

  #changeMembers(change: MemberChange): string[] {
    return this.#change((topology) => changeMembers(topology, [change]))
  }

  #change(apply: TopologyChange): string[] {
    const requested = this.#cluster.nodes.find((each) => {
      return each.isUp && !each.isPaused && this.#cluster.memberNames.includes(each.name)
    })!
    let said: ChangeOutcome | undefined
    requested.act((node) =>
      node.change(apply, (outcome) => {
        said = outcome
      }),
    )
    this.#cluster.passUntil(() => said !== undefined, movesMs)
    if (said === undefined) return ['no response']
    if (said.type === 'decided')
      return [`epoch ${said.topology.epoch}: ${movesLeft(said.topology)} partitions are to move`]
    return [
      said.type === 'refused'
        ? `refused: ${named(said.refusal.why)}`
        : `${said.error.code}, outcome ${said.error.outcome}`,
    ]
  }

  #until(isThere: () => boolean): string[] {
    return this.#cluster.passUntil(isThere, movesMs) ? [] : [`it does not come to that: ${this.#cluster.explain()}`]
  }

  #members(): string[] {
    const { members, epoch } = this.#cluster.topology
    const named = members.map(({ nodeId, state }) => nameOf(nodeId) + (state === 'normal' ? '' : ` (${state})`))
    const others = this.#cluster.nodes.flatMap((each) => {
      const known = each.isUp ? each.node.topology?.epoch : epoch
      if (known === epoch) return []
      return [known === undefined ? `${each.name} goes by none` : `${each.name} still goes by epoch ${known}`]
    })
    return [`epoch ${epoch}: ${named.join(', ')}`, ...others]
  }

  #place(key: string): string[] {
    const { stage, old, new: planned } = this.#cluster.assignmentOf(key)
    const from = old.map(nameOf).join(', ')
    const to = planned.map(nameOf).join(', ')
    if (stage === 'stable') return [from === to ? from : `${from}; to be ${to}`]
    return [`${stage}: from ${from} to ${to}`]
  }

  #contextOf(words: readonly string[]): Uint8Array | undefined {
    const at = words.indexOf('with')
    if (at < 0) return undefined
    const name = words[at + 1]!
    if (!this.#contexts.has(name)) throw new Error(`No context "${name}"`)
    return this.#contexts.get(name)
  }

  /** Returns the response, or a description of the error. */
  #wait<Response>(
    at: string,
    start: (
      node: SimNode['node'],
      done: (error: SunwiseError | undefined, response: Response | undefined) => void,
    ) => void,
  ): Response | string {
    let said: Response | string | undefined
    this.#node(at).act((node) =>
      start(node, (error, response) => {
        said = response ?? named(`${error!.code}, outcome ${error!.outcome}: ${error!.message}`)
      }),
    )
    // A paused node handles the request when it continues.
    this.#cluster.passUntil(() => said !== undefined || !this.#node(at).isPaused, pauseMs)
    this.#cluster.passUntil(() => said !== undefined, responseTimeoutMs)
    return said ?? 'no response'
  }

  #dump(key: string): string[] {
    return this.#cluster.replicasOf(key).map((node) => {
      const { name } = node
      if (!node.isUp) return `${name}: down`
      const bytes = this.#cluster.held(node, key, undefined, true)
      const set = decodeSet(bytes, 0, bytes.length, this.#actors.indexOf)
      if (typeof set === 'string') throw new Error(set)
      const versions = set.versions.map((version) => {
        return `${version.tombstone ? '(deleted)' : textOf(version.value)}@${this.#dot(version)}`
      })
      if (set.vector.length === 0) return `${name}: nothing`
      return `${name}: ${versions.join(' ')} [${set.vector.map((entry) => this.#dot(entry)).join(' ')}]`
    })
  }

  #dot({ actor, counter }: VectorEntry): string {
    return `${String.fromCharCode(0x61 + actor)}.${counter}`
  }

  #hints(): string[] {
    const lines: string[] = []
    for (const each of this.#cluster.nodes) {
      if (!each.isUp) continue
      for (const [target, count] of each.node.repair.hints.counts())
        lines.push(`${each.name} keeps ${count} for ${named(target)}`)
    }
    return lines.length === 0 ? ['none'] : lines
  }
}

/** Replaces node ids with names. */
function named(text: string): string {
  return text.replace(/\b[0-9a-f]{16}\b/g, nameOf)
}

function batchResultText(result: DataOperationResult): string {
  if ('error' in result) return `${result.error.code}, outcome ${result.error.outcome}`
  if (result.op !== 'get') return 'ok'
  return result.response.values.map(({ value }) => textOf(value)).join(', ') || '(nothing)'
}

function receiptText({ acks, replicas, degraded, durable, nodes, repaired }: Receipt): string {
  const parts = (nodes ?? [])
    .map(({ node, isFallback }) => nameOf(node) + (isFallback ? " in another's place" : ''))
    .sort()
  const notes = [
    degraded ? 'degraded' : '',
    durable ? '' : 'not durable',
    (repaired ?? 0) > 0 ? `${repaired} repaired` : '',
  ].filter(Boolean)
  return [`${acks} of ${replicas} (${parts.join(', ')})`, ...notes].join(', ')
}

function levelOf(words: readonly string[], name: string): QuorumLevel | undefined {
  const text = words.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1)
  return text === undefined || !/^\d+$/.test(text) ? (text as QuorumLevel | undefined) : Number(text)
}

function numberOf(words: readonly string[], name: string): number | undefined {
  const text = words.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1)
  return text === undefined ? undefined : Number(text)
}

if (import.meta.main) process.stdout.write(runScenario(readFileSync(process.argv[2]!, 'utf8')))
