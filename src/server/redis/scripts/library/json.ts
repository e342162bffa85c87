/** `cjson.encode`, for tables with keys such as times in milliseconds. */
import { type Heap, isOfType, LuaType, type LuaValue } from '../heap-format.ts'
import type { CReplacement } from './call.ts'

/**
 * Redis encodes a table with a whole key from 2^31 on as an object, because the key overflows an
 * `int`. The engine would refuse it as a sparse array, unless it is set to convert those.
 */
export const encode: CReplacement = (call, original) => {
  if (!hasHugeKey(call.heap, call.get(1))) return call.run(original)
  // Both functions find their settings in the closure that is running.
  const setting = call.invoke('cjson.encode_sparse_array')
  call.invoke('cjson.encode_sparse_array', { type: LuaType.boolean, address: 1 })
  // After an error, the closure is gone, so the setting stays until the script ends.
  const count = call.run(original)
  call.invoke('cjson.encode_sparse_array', setting)
  return count
}

function hasHugeKey(heap: Heap, value: LuaValue): boolean {
  if (!isOfType(value, LuaType.table)) return false
  let isFound = false
  // A set visits what is added to it meanwhile, and each table only once.
  const tables = new Set([value.address])
  for (const address of tables) {
    heap.forEach({ type: LuaType.table, address }, (key, item) => {
      if (typeof key === 'number' && key >= 2 ** 31) isFound = true
      if (isOfType(item, LuaType.table)) tables.add(item.address)
    })
  }
  return isFound
}
