/**
 * Reads the directory of an export of DynamoDB to S3, and checks it against its manifests.
 *
 *     manifest-summary.json    {"itemCount":8,"outputFormat":"DYNAMODB_JSON",...}
 *     manifest-files.json      a line for each file: {"itemCount":8,"dataFileS3Key":".../data/a.json.gz",...}
 *     data/a.json.gz
 *
 * Source of the format: "DynamoDB table export output format" in the developer guide of DynamoDB.
 */
import { createReadStream, existsSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { Readable } from 'node:stream'
import { SunwiseError } from '../../base/errors.ts'
import { tryParseJson } from '../../base/json.ts'
import { isObject } from '../../client/http-response.ts'
import { readText } from '../../os/text.ts'
import { counted, formatCount } from '../quantity.ts'
import { type FileInput, openFileInput } from './file-input.ts'
import { ImportFormat } from './import-formats.ts'
import type { FileOptions } from './import-options.ts'
import type { OpenFile } from './import-source.ts'
import { jsonRecordsOf } from './json-records.ts'

type DataFile = { readonly path: string; readonly itemCount: number; readonly bytes: number }

const manifestBytesMax = 64 * 1024 * 1024

function refuse(directory: string, why: string): never {
  throw new SunwiseError('BAD_REQUEST', `Cannot import ${directory}: ${why}`)
}

const incomplete = (directory: string, why: string): never => refuse(directory, `${why}. Copy the whole export again`)

async function readManifest(directory: string, name: string): Promise<string> {
  const path = join(directory, name)
  if (!existsSync(path)) incomplete(directory, `it lacks ${name}`)
  return readText(createReadStream(path), { name: path, code: 'BAD_REQUEST', bytesMax: manifestBytesMax })
}

async function dataFilesOf(directory: string): Promise<DataFile[]> {
  if (!['manifest-summary.json', 'manifest-files.json'].some((name) => existsSync(join(directory, name)))) {
    const advice = 'For an export of DynamoDB, name the directory that has manifest-files.json'
    refuse(directory, `it is a directory. For a backup, use "sunwise backup restore". ${advice}`)
  }
  const summary = tryParseJson(await readManifest(directory, 'manifest-summary.json'))
  if (!isObject(summary)) return incomplete(directory, 'manifest-summary.json is damaged')
  if (summary['exportType'] === 'INCREMENTAL_EXPORT')
    refuse(directory, 'it has changes instead of items. Make a full export')
  if (summary['outputFormat'] === 'ION')
    refuse(directory, 'it is in the format Amazon Ion. Export the table as DynamoDB JSON')
  const files: DataFile[] = []
  for (const line of (await readManifest(directory, 'manifest-files.json')).split('\n')) {
    if (line.trim() === '') continue
    const entry = tryParseJson(line)
    const { dataFileS3Key, itemCount } = isObject(entry) ? entry : {}
    if (typeof dataFileS3Key !== 'string' || typeof itemCount !== 'number')
      return incomplete(directory, 'manifest-files.json is damaged')
    const path = join(directory, 'data', basename(dataFileS3Key))
    if (!existsSync(path)) incomplete(directory, `it lacks the file ${JSON.stringify(path)} of its manifest`)
    files.push({ path, itemCount, bytes: (await stat(path)).size })
  }
  const listed = files.reduce((sum, { itemCount }) => sum + itemCount, 0)
  if (listed !== summary['itemCount'])
    incomplete(
      directory,
      `manifest-files.json lists ${counted(listed, 'item')}, but the export had ${Number(summary['itemCount'])}`,
    )
  return files
}

/** @throws BAD_REQUEST if the directory is not a whole export */
export async function openDynamoDbExport(directory: string, options: FileOptions): Promise<OpenFile> {
  const files = await dataFilesOf(directory)
  const bytesTotal = files.reduce((sum, { bytes }) => sum + bytes, 0)
  const format = new ImportFormat(options)
  let current: FileInput | undefined
  let bytesBefore = 0
  return {
    async *records() {
      for (const { path, itemCount } of files) {
        bytesBefore += current?.progress().bytes ?? 0
        await using input = await openFileInput(path, Readable.from([]), options.encoding)
        current = input
        let count = 0
        for await (const records of jsonRecordsOf(input, format, options)) {
          count += records.length
          yield records
        }
        if (count !== itemCount)
          incomplete(
            directory,
            `${JSON.stringify(path)} has ${counted(count, 'item')}, but its manifest says ${formatCount(itemCount)}`,
          )
      }
    },
    warnings: () => format.warnings(),
    mayRepeatKeys: options.key !== undefined,
    progress: () => ({ bytes: bytesBefore + (current?.progress().bytes ?? 0), bytesTotal }),
    interrupt: () => current?.interrupt(),
    [Symbol.asyncDispose]: async () => {},
  }
}
