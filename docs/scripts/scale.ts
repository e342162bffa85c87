/** Generates the tables and the chart of docs/contributing/test-reports.md from the files in docs/evidence/. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { MembershipFigures } from '../../test/cluster/membership/membership-report.ts'
import type { PlacementFigures, SchemeFigures } from '../../test/cluster/topology/placement-report.ts'
import type { RepairCost } from '../../test/sim/cluster/repair/repair-cost.ts'
import type { HealingCost } from '../../test/sim/cluster/scale/healing-cost.ts'
import type { CoverageEvidence, Share } from '../../test/sim/coverage.ts'

/** The file docs/evidence/scale.json. A placement ratio is absent if no data has to move. */
export type ScaleEvidence = {
  readonly at: string
  readonly commit: string
  /** Whether sources or tests differed from the commit. */
  readonly isModified: boolean
  readonly node: string
  readonly machine: string
  readonly seconds: number
  readonly membership: readonly MembershipFigures[]
  readonly placement: readonly PlacementFigures[]
}

/** The file docs/evidence/repair.json, which `node test/sim/cluster/repair/repair-cost.ts` writes. */
export type RepairEvidence = {
  readonly at: string
  readonly commit: string
  readonly isModified: boolean
  readonly keys: number
  readonly valueBytes: number
  readonly partitions: number
  readonly costs: readonly RepairCost[]
}

export function readRepair(root: string): RepairEvidence {
  return JSON.parse(readFileSync(join(root, 'docs', 'evidence', 'repair.json'), 'utf8')) as RepairEvidence
}

/** Returns a table of the bytes that a repair of two replicas sends. */
export function repairTable(evidence: RepairEvidence): string {
  const { keys, valueBytes, costs } = evidence
  return [
    `${originOf(evidence)}, with \`node test/sim/cluster/repair/repair-cost.ts\`: bytes sent until two replicas with ${keys.toLocaleString('en')} keys are equal. Values have ${valueBytes} bytes.`,
    '',
    ...tableLines(
      ['Keys that differ', 'Bytes sent', 'Bytes to find no difference'],
      costs.map(({ differing, repairBytes, idleBytes }) =>
        [differing, repairBytes, idleBytes].map((value) => Math.round(value).toLocaleString('en')),
      ),
    ),
  ].join('\n')
}

/** The file docs/evidence/healing.json, which `node test/sim/cluster/scale/healing-cost.ts` writes. */
export type HealingEvidence = Pick<ScaleEvidence, 'at' | 'commit' | 'isModified'> & {
  /** The factor by which the data and the repair rate were divided. */
  readonly scale: number
  readonly costs: readonly HealingCost[]
}

export function readHealing(root: string): HealingEvidence {
  return JSON.parse(readFileSync(join(root, 'docs', 'evidence', 'healing.json'), 'utf8')) as HealingEvidence
}

/** Returns a table of the time and the cost of rebuilding a dead member's copies. */
export function healingTable(evidence: HealingEvidence): string {
  const { scale, costs } = evidence
  const mebibytes = (bytes: number): number => bytes / 2 ** 20
  const data = `${mebibytes(costs[0]!.bytesPerNode * scale).toFixed(0)} MiB`
  return [
    `${originOf(evidence)}, with \`node test/sim/cluster/scale/healing-cost.ts\`: ${data} per node and the default repair rate, both divided by ${scale.toLocaleString('en')}. Pairs are idle / healing.`,
    '',
    ...tableLines(
      ['Nodes', 'Eviction to all copies', 'Messages/s per node', 'At the busiest'],
      costs.map(({ nodes, healMs, idle, healing }) => [
        String(nodes),
        secondsText(healMs),
        `${idle.messagesPerSecond} / ${healing.messagesPerSecond}`,
        `${idle.messagesPerSecondMax} / ${healing.messagesPerSecondMax}`,
      ]),
    ),
  ].join('\n')
}

export function readCoverage(root: string): CoverageEvidence {
  return JSON.parse(readFileSync(join(root, 'docs', 'evidence', 'sim-coverage.json'), 'utf8')) as CoverageEvidence
}

/** Returns a table of the code that a sweep has reached, by folder. */
export function coverageTable(evidence: CoverageEvidence): string {
  const { seeds, firstSeed, operationsPerSeed, only, failures, folders } = evidence
  const flags = `--first ${firstSeed} --seeds ${seeds} --ops ${operationsPerSeed}${only ? ` --only ${only}` : ''}`
  const cell = ({ covered, total }: Share): string => `${Math.floor((100 * covered) / total)} %`
  return [
    `${originOf(evidence)}, with \`node test/sim/coverage.ts ${flags}\`. Failed seeds: ${failures}.`,
    '',
    ...tableLines(
      ['Folder', 'Branches', 'Functions', 'Lines'],
      Object.entries(folders).map(([folder, { branches, functions, lines }]) => [
        `\`src/${folder}\``,
        ...[branches, functions, lines].map(cell),
      ]),
    ),
  ].join('\n')
}

export function readScale(root: string): ScaleEvidence {
  return JSON.parse(readFileSync(join(root, 'docs', 'evidence', 'scale.json'), 'utf8')) as ScaleEvidence
}

/** Returns the date and the commit of a measurement. */
export const originOf = ({ at, commit, isModified }: Pick<ScaleEvidence, 'at' | 'commit' | 'isModified'>): string =>
  `Measured on ${at.slice(0, 10)}, commit ${commit.slice(0, 7)}${isModified ? ' with changes' : ''}`

/** Returns the chart's link and both tables, with their explanations. */
export function scaleTables(scale: ScaleEvidence): string {
  const { membership, placement } = scale
  return [
    `${originOf(scale)}, with \`node test/sim/scale.ts\`. All figures: [evidence/scale.json](../evidence/scale.json).`,
    '',
    '![Detection time and traffic by number of nodes](../evidence/scale.svg)',
    '',
    '**Failure detection.** Median times after a crash. `Wrong` counts live nodes that were declared',
    'down in 100 s with 5 % packet loss and pauses of 5 s. The simulation models TCP connections with',
    'TLS: handshakes, retransmissions and the limits of a node. `Bytes/s` counts only the messages',
    'of a quiet cluster, not the handshakes of its new connections.',
    '',
    ...tableLines(
      [
        'Nodes',
        'First suspicion',
        'Down for all',
        'News spread in',
        'Bytes/s per node',
        'New connections/s per node',
        'Wrong',
      ],
      membership.map(({ members, suspectedMs, deadMs, spreadMs, bytesPerSecond, connectionsPerSecond, wronged }) => [
        members.toLocaleString('en'),
        ...[suspectedMs, deadMs, spreadMs].map(secondsText),
        bytesPerSecond.toFixed(0),
        connectionsPerSecond.toFixed(1),
        String(wronged),
      ]),
    ),
    '',
    '**Placement of three replicas on equal nodes.** Each cell has the load of the fullest node against its',
    'fair share, and then the data that a join moves against the least possible. For both, 1.00 is ideal.',
    '',
    ...tableLines(
      ['Nodes', 'Partitions', 'Sunwise', 'Ring of 150 tokens', 'Rendezvous hashing'],
      placement
        .filter(({ isMixed }) => !isMixed)
        .map(({ nodes, partitions, ours, tokens, rendezvous }) => [
          nodes.toLocaleString('en'),
          partitions.toLocaleString('en'),
          ...[ours, tokens, rendezvous].map(schemeText),
        ]),
    ),
  ].join('\n')
}

export function tableLines(head: readonly string[], rows: readonly (readonly string[])[]): string[] {
  const line = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`
  return [line(head), line(head.map(() => '---')), ...rows.map(line)]
}

function secondsText(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`
}

function schemeText({ worst, join: joined }: SchemeFigures): string {
  return [worst, joined].map((value) => value?.toFixed(2) ?? '-').join(' / ')
}

const chartWidth = 860
const chartHeight = 260
const plot = { width: 330, top: 50, bottom: 210 }

type Line = { readonly label: string; readonly colour: string; readonly values: readonly number[] }

/** Draws two charts side by side. The x axes are logarithmic, and the y axes start at zero. */
export function scaleChart({ membership }: ScaleEvidence): string {
  const sizes = membership.map(({ members }) => members)
  const detection: readonly Line[] = [
    { label: 'down for all', colour: '#d97706', values: membership.map(({ deadMs }) => deadMs / 1000) },
    {
      label: 'suspected by the first',
      colour: '#4f6bed',
      values: membership.map(({ suspectedMs }) => suspectedMs / 1000),
    },
  ]
  const bytes: readonly Line[] = [
    { label: 'sent', colour: '#d97706', values: membership.map(({ bytesPerSecond }) => bytesPerSecond) },
  ]
  const head = `<svg xmlns="http://www.w3.org/2000/svg" width="${chartWidth}" height="${chartHeight}" viewBox="0 0 ${chartWidth} ${chartHeight}" font-family="sans-serif" font-size="12">`
  const parts = [
    ...plotLines('Seconds after a crash', sizes, detection, 60),
    ...plotLines('Bytes per node and second', sizes, bytes, 490),
  ]
  return `${[head, '<title>Detection time, and bytes per node and second, over the number of members</title>', ...parts, '</svg>'].join('\n')}\n`
}

function plotLines(title: string, sizes: readonly number[], lines: readonly Line[], left: number): string[] {
  const most = topOf(Math.max(...lines.flatMap(({ values }) => values)))
  const least = Math.log10(sizes[0]!)
  const span = Math.log10(sizes.at(-1)!) - least
  const xOf = (size: number): number => left + (plot.width * (Math.log10(size) - least)) / span
  const yOf = (value: number): number => plot.bottom - ((plot.bottom - plot.top) * value) / most
  const grid = [0, most / 2, most].flatMap((value) => [
    `<line x1="${left}" y1="${yOf(value)}" x2="${left + plot.width}" y2="${yOf(value)}" stroke="#808890" stroke-opacity="0.3"/>`,
    text(left - 8, yOf(value) + 4, String(value), 'end'),
  ])
  const marks = sizes.map((size) => text(xOf(size), plot.bottom + 18, size.toLocaleString('en'), 'middle'))
  const drawn = lines.flatMap(({ label, colour, values }) => {
    const points = values.map((value, index) => `${xOf(sizes[index]!).toFixed(1)},${yOf(value).toFixed(1)}`)
    return [
      `<polyline points="${points.join(' ')}" fill="none" stroke="${colour}" stroke-width="2"/>`,
      text(left + plot.width, yOf(values.at(-1)!) - 8, label, 'end', colour),
    ]
  })
  return [
    text(left, 24, title),
    ...grid,
    ...marks,
    text(left + plot.width / 2, plot.bottom + 36, 'members', 'middle'),
    ...drawn,
  ]
}

/** Rounds the end of an axis up to 1, 2, 4, 6, 8 or 10 times a power of ten. */
function topOf(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value))
  return [1, 2, 4, 6, 8, 10].map((step) => step * power).find((top) => top >= value)!
}

function text(x: number, y: number, content: string, anchor = 'start', colour = '#808890'): string {
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" text-anchor="${anchor}" fill="${colour}">${content}</text>`
}
