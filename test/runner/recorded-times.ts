/**
 * The seconds that the longer test files took in an earlier run. They only balance the work, so an
 * old or missing figure never changes which tests run.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Tier } from './tiers.ts'

export type FileSeconds = Readonly<Record<string, number>>

const root = join(import.meta.dirname, '../..')
const path = join(import.meta.dirname, 'times.json')
const recordedSecondsMin = 3

const readAll = (): Record<Tier, FileSeconds> => JSON.parse(readFileSync(path, 'utf8'))

export const readTimes = (tier: Tier): FileSeconds => readAll()[tier]

/** Replaces the figures of the files that ran, and keeps those of the others. */
export function saveTimes(tier: Tier, measured: FileSeconds): void {
  const rows = Object.entries({ ...readTimes(tier), ...measured })
    .filter(([file, seconds]) => seconds >= recordedSecondsMin && existsSync(join(root, file)))
    .map(([file, seconds]) => [file, Math.round(seconds)])
  writeFileSync(path, `${JSON.stringify({ ...readAll(), [tier]: Object.fromEntries(rows.sort()) }, undefined, 2)}\n`)
}
