/**
 * The part of `doctor` that reads all logs of a data directory, with one verdict per shard, and
 * checks its catalog and the metadata of its tables.
 */
import { join } from 'node:path'
import { checkTablesQuickly } from '../../node/data-directory/directory-check.ts'
import { checkLogs } from '../../node/data-directory/log-check.ts'
import { catalogDamageOf } from '../../os/catalog-check.ts'
import { formatBytes, formatCount } from '../quantity.ts'
import type { DeepCheck, Verdict } from './doctor-command.ts'

export const deepCheck: DeepCheck = async (directory) => {
  const findings = await checkLogs(directory)
  const logs = findings.map(({ shard, records, bytes, droppedBytes, error }): Verdict => {
    const check = `log of shard ${shard}`
    if (error !== undefined) return { check, state: 'bad', detail: error.message }
    const detail = `${formatCount(records)} records, ${formatBytes(bytes)}`
    if (droppedBytes === 0) return { check, state: 'ok', detail }
    const torn = `${detail}; ${formatBytes(droppedBytes)} of a torn tail`
    return { check, state: 'ok', detail: `${torn} after the last recorded sync: the next start drops it` }
  })
  const inCatalog = catalogDamageOf(join(directory, 'catalog'))
  const catalog: Verdict[] = inCatalog ? [{ check: 'catalog', state: 'bad', detail: inCatalog.message }] : []
  return [...catalog, ...logs, await tablesVerdict(directory)]
}

async function tablesVerdict(directory: string): Promise<Verdict> {
  const check = 'tables'
  const { tables, findings } = await checkTablesQuickly(directory)
  const detail = `${formatCount(tables)} tables`
  if (findings.length === 0) return { check, state: 'ok', detail: `${detail}; "sunwise verify" checks them in full` }
  const advice = 'restore a backup; "sunwise verify" lists all damage'
  return { check, state: 'bad', detail: `${detail}, ${findings.length} damaged: ${findings[0]}`, advice }
}
