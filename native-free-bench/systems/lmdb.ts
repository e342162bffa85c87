/** The npm package lmdb, with binary values or strings. */
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { open, type RootDatabase } from 'lmdb'
import type { System } from '../harness/case.ts'
import { nanosPerCall, operationsPerSecond, readsPerSecond } from '../load/calls.ts'
import { Dataset, keyBuffer, keyText } from '../load/dataset.ts'
import { keysOf, ycsbRounds } from '../load/ycsb.ts'
import type { ConcurrentOptions, LibraryOptions, LibraryYcsbOptions, PutOptions } from './library-options.ts'

/** `getBinary` takes a string and returns a new buffer. */
export async function get(options: LibraryOptions): Promise<System> {
  const { database, data } = await openLoaded(options, 'text')
  const nextKey = data.textKeys()
  const read = (): void => data.checkLength(database.getBinary(nextKey())?.length)
  return { ...nanosPerCall(options.roundMs, read), close: () => database.close() }
}

export async function put(options: PutOptions): Promise<System> {
  const { database, data } = await openLoaded(options, 'binary')
  const write = (call: number): Promise<boolean> => database.put(keyBuffer(data.nextIndex()), data.value(call))
  return { ...operationsPerSecond(options, write), close: () => database.close() }
}

export async function getText(options: LibraryOptions): Promise<System> {
  const { database, data } = await openWithStrings(options)
  const nextKey = data.textKeys()
  const readSome = (count: number): void => {
    for (let read = 0; read < count; read++) data.checkLength(database.get(nextKey())?.length)
  }
  return { ...readsPerSecond(options.roundMs, readSome), close: () => database.close() }
}

export async function putText(options: ConcurrentOptions): Promise<System> {
  const { database, data } = await openWithStrings(options)
  const [nextKey, value] = [data.textKeys(), data.text(0)]
  return { ...operationsPerSecond(options, () => database.put(nextKey(), value)), close: () => database.close() }
}

export async function ycsb(options: LibraryYcsbOptions): Promise<System> {
  const { database, data } = await openLoaded(options, 'text', keysOf(options))
  const rounds = ycsbRounds(
    {
      put: (key, value) => database.put(key, value),
      list: (prefix) => database.getRange({ start: prefix, end: `${prefix}~` }),
    },
    data,
    options,
  )
  return { ...rounds, close: () => database.close() }
}

/** A put resolves only when it is synced, as in Sunwise. */
async function openWithStrings({ directory, keys }: LibraryOptions) {
  const path = mkdtempSync(join(directory, 'lmdb-'))
  const database = open<string, string>({ path, encoding: 'string', overlappingSync: false })
  const data = new Dataset(keys)
  await database.transaction(() => {
    for (let index = 0; index < keys; index++) database.putSync(keyText(index), data.text(index))
  })
  return { database, data }
}

async function openLoaded(
  { directory, keys, valueBytes, isSynced }: LibraryOptions & { readonly isSynced?: boolean },
  keyType: 'text' | 'binary',
  keyOf: (index: number) => Buffer | string = keyType === 'binary' ? keyBuffer : keyText,
): Promise<{ database: RootDatabase<Buffer, Buffer | string>; data: Dataset }> {
  const database = open<Buffer, Buffer | string>({
    path: mkdtempSync(join(directory, 'lmdb-')),
    encoding: 'binary',
    keyEncoding: keyType === 'binary' ? 'binary' : 'ordered-binary',
    mapSize: 2 ** 30,
    // By default, a put resolves before its sync has finished.
    ...(isSynced ? { overlappingSync: false } : { noSync: true }),
  })
  const data = new Dataset(keys, valueBytes)
  await database.transaction(() => {
    for (let index = 0; index < keys; index++) database.putSync(keyOf(index), data.value(index))
  })
  return { database, data }
}
