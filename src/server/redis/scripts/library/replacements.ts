/**
 * Lists the functions of Lua's library whose results in the engine differ from those in Redis. Most
 * do because C's `long` has 32 bits in WebAssembly: `string.format('%d', 2^40)` would be 2147483647.
 *
 * A replacement takes the place of the C function, and not of its Lua value. So scripts cannot reach
 * the original, and an error has the name and the line that it has in Redis, even after a tail call.
 */
import { isOfType, LuaType } from '../heap-format.ts'
import type { CReplacement } from './call.ts'
import { asInt, asPosition, convertArguments } from './integers.ts'
import * as json from './json.ts'
import * as msgpack from './msgpack.ts'
import type { Rand48 } from './random.ts'
import * as redis from './redis.ts'
import * as struct from './struct.ts'
import * as text from './text.ts'

const converting =
  (convert: (number: number) => number) =>
  (first: number, last = first): CReplacement =>
  (call, original) => {
    convertArguments(call, convert, first, last)
    return call.run(original)
  }

/** Each returns the replacement of a function whose arguments from `first` to `last` are integers. */
const [ints, positions] = [converting(asInt), converting(asPosition)]
const withPosition = ints(2)

/** As in Redis 7, `pcall` returns the text of an error such as `{err = 'ERR text'}`. */
const pcall: CReplacement = (call, original) => {
  const count = call.run(original)
  const [status, thrown] = [call.get(1), call.get(2)]
  if (isOfType(status, LuaType.boolean) && status.address === 0 && isOfType(thrown, LuaType.table)) {
    const text = call.heap.find(thrown, 'err')
    if (isOfType(text, LuaType.string)) call.set(2, text)
  }
  return count
}

export const replacementsOf = (random: Rand48): Readonly<Record<string, CReplacement>> => ({
  collectgarbage: ints(2),
  error: ints(2),
  pcall,
  select: ints(1),
  tonumber: text.tonumber,
  tostring: text.tostring,
  unpack: ints(2, 3),
  'cjson.decode_max_depth': ints(1),
  'cjson.encode': json.encode,
  'cjson.encode_max_depth': ints(1),
  'cjson.encode_number_precision': ints(1),
  'cjson.encode_sparse_array': ints(2, 3),
  'cmsgpack.pack': msgpack.pack,
  'cmsgpack.unpack': msgpack.unpack(0),
  'cmsgpack.unpack_limit': msgpack.unpack(2),
  'cmsgpack.unpack_one': msgpack.unpack(1),
  'math.ldexp': ints(2),
  'math.random': random.draw,
  'math.randomseed': random.seed,
  'redis.pcall': redis.pcall,
  'string.byte': positions(2, 3),
  'string.char': ints(1, Infinity),
  'string.find': positions(3),
  'string.format': text.format,
  'string.gsub': ints(4),
  'string.match': positions(3),
  'string.rep': ints(2),
  'string.sub': positions(2, 3),
  'struct.pack': struct.pack,
  'struct.size': struct.size,
  'struct.unpack': struct.unpack,
  'table.concat': ints(3, 4),
  'table.insert': (call, original) => (call.size === 3 ? withPosition(call, original) : call.run(original)),
  'table.remove': withPosition,
})
