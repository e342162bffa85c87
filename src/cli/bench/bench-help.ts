/**
 * The names of the benchmarks for the help text. They are in a separate file because every command
 * loads them, while only `bench` needs the benchmark code.
 */
import { workloads } from './workload.ts'

/** Not a workload, because it starts a cluster of its own. */
export const sizing = 'sizing'

/** The benchmarks that run by default. */
export const usualNames = ['fillrandom', 'readrandom', 'readmissing', 'readwhilewriting']

export const benchHelp = `\nBenchmarks (default: ${usualNames.join(' ')}):\n${workloads
  .map(({ name, help }) => `  ${name.padEnd(18)}${help}`)
  .join('\n')}\n  ${sizing.padEnd(18)}estimates the nodes, memory and disks for a load, from a test cluster. Runs alone`
