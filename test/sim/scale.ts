/**
 * Measures membership and placement at several sizes, in simulation. Seeds are fixed, so the same
 * sources give the same figures.
 *
 * `node test/sim/scale.ts` writes docs/evidence/scale.json and the chart docs/evidence/scale.svg.
 * `node docs/scripts/readme.ts --tables` then updates docs/contributing/test-reports.md.
 */
import { writeFileSync } from 'node:fs'
import { availableParallelism, cpus } from 'node:os'
import { join } from 'node:path'
import { type ScaleEvidence, scaleChart } from '../../docs/scripts/scale.ts'
import { ClusterLimits, Limits } from '../../src/config.ts'
import { figuresOf } from '../cluster/membership/membership-report.ts'
import { placementFigures } from '../cluster/topology/placement-report.ts'
import { sourceUnderTest } from '../runner/source-under-test.ts'

const project = join(import.meta.dirname, '..', '..')
const memberCounts = [10, 100, 300, 1000]
/**
 * The default number of partitions gives a node three or four replicas when there are 1000 nodes.
 * The second row shows the effect of more partitions.
 */
const nodeCounts = [
  { sizes: [3, 10, 100, 1000], partitions: Limits.partitions },
  { sizes: [1000], partitions: ClusterLimits.partitionsMax },
]

const beganMs = performance.now()
const { commit, isModified } = sourceUnderTest()
const membership = memberCounts.map((members) => {
  process.stderr.write(`${members} members\n`)
  return figuresOf(members)
})
const placement = nodeCounts.flatMap(({ sizes, partitions }) => {
  process.stderr.write(`placement on ${sizes.join(', ')} nodes\n`)
  return placementFigures(sizes, partitions)
})
const scale: ScaleEvidence = {
  at: new Date().toISOString(),
  commit,
  isModified,
  node: process.versions.node,
  machine: `${process.platform} ${process.arch}, ${availableParallelism()} cores, ${cpus()[0]?.model ?? 'unknown processor'}`,
  seconds: Math.round((performance.now() - beganMs) / 1000),
  membership,
  placement,
}
writeFileSync(join(project, 'docs', 'evidence', 'scale.json'), `${JSON.stringify(scale, undefined, 2)}\n`)
writeFileSync(join(project, 'docs', 'evidence', 'scale.svg'), scaleChart(scale))
