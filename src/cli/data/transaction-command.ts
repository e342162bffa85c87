/**
 * `transaction`. Its input is the body of `POST /v1/transaction/{bucket}`. It prints one line of
 * JSON for each operation.
 */
import { createReadStream } from 'node:fs'
import { SunwiseError } from '../../base/errors.ts'
import { keyMember, valueMember } from '../../client/api/key-bytes.ts'
import { type Committed, noOptions, type OperationOrCheck, StoreOperation } from '../../client/api/transport.ts'
import { Limits } from '../../config.ts'
import { checkIdempotencyKey } from '../../model/idempotency-key.ts'
import { readText } from '../../os/text.ts'
import { operationsParser, transactionOperationOf } from '../../server/http/routes/batch-operation.ts'
import { type CommandContext, clientOf } from '../command-context.ts'
import { jsonText, print } from '../terminal.ts'

/** Leaves room for the largest request of a server in UTF-16, and with indentation. */
const bytesMax = 4 * Limits.batchBytesMax

export async function transactionCommand(context: CommandContext<'transaction'>, file = '-'): Promise<void> {
  const input = file === '-' ? context.terminal.stdin : createReadStream(file)
  const operations = operationsOf(await readText(input, { name: 'the transaction', code: 'BAD_REQUEST', bytesMax }))
  const idempotencyKey = checkIdempotencyKey(context.options.idempotencyKey)
  const results = await clientOf(context)
    .transport()
    .transaction(operations, { idempotencyKey })
    .catch((error: SunwiseError) => {
      const index = error.extra?.['operation']
      throw typeof index === 'number' ? atOperation(error, index) : error
    })
  for (const [index, result] of results.entries()) {
    const line = { op: result.op, ...keyMember(operations[index]!.key), ...membersOf(result) }
    await print(context.terminal.stdout, `${jsonText(line)}\n`)
  }
}

function atOperation({ code, message, outcome, extra }: SunwiseError, operation: number): SunwiseError {
  return new SunwiseError(code, `Operation ${operation} failed. ${message}`, {
    outcome,
    extra: { ...extra, operation },
  })
}

function operationsOf(input: string): OperationOrCheck[] {
  if (!input.trimStart().startsWith('[')) {
    throw new SunwiseError('BAD_REQUEST', 'The transaction is not an array, such as [{"op":"get","key":"{a}b"}]')
  }
  const operations: OperationOrCheck[] = []
  const parser = operationsParser('array', Limits.valueBytesMax, (element) => operations.push(operationOf(element)))
  try {
    parser.feed(Buffer.from(input))
    parser.end()
  } catch (error) {
    throw error instanceof SunwiseError ? atOperation(error, operations.length) : error
  }
  return operations
}

function operationOf(element: unknown): OperationOrCheck {
  const operation = transactionOperationOf(element, Limits.valueBytesMax)
  if (operation.op === 'get') return new StoreOperation('get', operation.key, undefined, noOptions)
  if (operation.op === 'check') return new StoreOperation('check', operation.key, undefined, operation.options)
  const { op, key, value, options: { context, signal: _signal, ...write } = {} } = operation
  if (context !== undefined) throw new SunwiseError('BAD_CONTEXT', 'Strong buckets have no contexts')
  return new StoreOperation(op, key, value, write)
}

function membersOf(result: Committed[number]): object {
  if (result.op === 'check') return {}
  const { etag } = result.response
  if (result.op === 'get') {
    const [stored] = result.response.values
    return stored === undefined ? {} : { ...stored, value: undefined, ...valueMember(stored.value), etag }
  }
  const { value, existed, expiresAtMs } = result.response
  return { ...(value && valueMember(value)), existed, expiresAtMs, etag }
}
