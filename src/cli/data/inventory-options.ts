/** The options `--since` and `--inventory`, which `export` and `backup create` share. */
import { statSync } from 'node:fs'
import { resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'
import type { CommandContext } from '../command-context.ts'
import { InventoryReader, type InventoryReading, unusableInventory } from './inventory-reader.ts'
import { InventoryWriter } from './inventory-writer.ts'
import { partOf } from './part-file.ts'

type InventoryContext = CommandContext<'export' | 'backupCreate'>

/** The inventory to compare with, and the one to write. */
export type Inventories = {
  readonly since?: InventoryReader | undefined
  readonly inventory?: InventoryWriter | undefined
}

/** Whether writing one of the files would replace the other. */
function collide(a: string | undefined, b: string | undefined): boolean {
  if (a === undefined || b === undefined) return false
  if (resolve(a) === resolve(partOf(b)) || resolve(b) === resolve(partOf(a))) return true
  const [first, second] = [a, b].map((file) => statSync(file, { bigint: true, throwIfNoEntry: false }))
  if (first === undefined || second === undefined) return resolve(a) === resolve(b)
  return first.dev === second.dev && first.ino === second.ino
}

/**
 * Opens the files of both options, until the command ends. `output` is the file that the command
 * writes besides, if any.
 *
 * @throws BAD_CONFIG, or the errors of `InventoryReader`
 */
export function inventoriesOf(context: InventoryContext, output?: string, reading?: InventoryReading): Inventories {
  const { since, inventory } = context.options
  if (since === '-' || inventory === '-')
    throw new SunwiseError('BAD_CONFIG', 'An inventory cannot pass through a pipe. Name a file instead of "-"')
  // The next export would not repeat the changes, even if their reader had failed to apply them.
  if (collide(since, inventory)) {
    const advice = 'Write the new inventory to another file, and rename it once the changes are applied'
    throw new SunwiseError('BAD_CONFIG', `--since and --inventory both name "${since}". ${advice}`)
  }
  if (collide(output, since) || collide(output, inventory))
    throw new SunwiseError('BAD_CONFIG', `Cannot use "${output}" as the output and as an inventory. Name two files`)
  const { cleanup } = context
  return {
    since: since === undefined ? undefined : cleanup.use(new InventoryReader(since, reading)),
    inventory: inventory === undefined ? undefined : cleanup.use(new InventoryWriter(inventory)),
  }
}

/**
 * Refuses an inventory of another store than `storeId`. Suppose that a server has lost its volume,
 * and starts empty at the same address. A comparison would report each key as deleted.
 *
 * @throws CONFLICT
 */
export function checkStoreOf({ file, trailer }: InventoryReader, storeId: string, advice: string): void {
  if (trailer.storeId === storeId) return
  const why = `it is of the store ${trailer.storeId}, but the server belongs to another store, ${storeId}`
  throw new SunwiseError('CONFLICT', `Cannot use the inventory "${file}": ${why}. ${advice}`)
}

/**
 * Checks the store of `since`, and that of the file which `--inventory` would replace. That file may
 * be the only sign that the store was lost.
 *
 * @throws CONFLICT
 */
export function checkStores(context: InventoryContext, { since }: Inventories, storeId: string, advice: string): void {
  if (since !== undefined) checkStoreOf(since, storeId, advice)
  using replaced = openIfUsable(context.options.inventory)
  if (replaced !== undefined) checkStoreOf(replaced, storeId, `--inventory would replace it. ${advice}`)
}

function openIfUsable(file: string | undefined): InventoryReader | undefined {
  try {
    return file === undefined ? undefined : new InventoryReader(file)
  } catch (error) {
    if (error instanceof SunwiseError && error.code === 'INVENTORY_UNUSABLE') return undefined
    throw error
  }
}

export const backupAdvice =
  'Check the endpoint. If the store was replaced, restore its data, remove the inventory, and make a full backup'

/** @throws INVENTORY_UNUSABLE if no increment can build on the inventory */
export function checkIsOfBackup({ file, trailer }: InventoryReader): void {
  if (trailer.backup === null)
    throw unusableInventory(file, 'it is of an export', 'Name one that "backup create --inventory" has written')
}
