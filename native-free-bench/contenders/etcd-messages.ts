/** The two calls of etcd's gRPC service `KV` that the bench uses, as protocol buffers. */
import { grpcMessage } from '../grpc-connection.ts'

export const putMethod = '/etcdserverpb.KV/Put'
export const rangeMethod = '/etcdserverpb.KV/Range'

/** Field 7 of a `RangeRequest`, set to true. */
const serializableField = Buffer.from([7 << 3, 1])

/** Returns a `PutRequest`. */
export function putMessage(key: string, value: Uint8Array): Uint8Array {
  return grpcMessage(Buffer.concat([bytesField(1, Buffer.from(key)), bytesField(2, value)]))
}

/** Returns a `RangeRequest` for one key. A `serializable` read asks only one member. */
export function rangeMessage(key: string, serializable: boolean): Uint8Array {
  return grpcMessage(Buffer.concat([bytesField(1, Buffer.from(key)), ...(serializable ? [serializableField] : [])]))
}

function bytesField(number: number, bytes: Uint8Array): Buffer {
  if (bytes.length > 127) throw new Error(`A field of ${bytes.length} bytes needs a length of more than one byte`)
  return Buffer.from([(number << 3) | 2, bytes.length, ...bytes])
}
