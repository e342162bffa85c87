import { ResponseFrame } from '../../src/engine/frames/response-frame.ts'
import { pageBytes, type ShardPage, writePage } from '../../src/engine/shard/list-codec.ts'

/** Returns the result of a `list` entry. */
export function pageResultOf(page: ShardPage, flags = 0): ResponseFrame {
  const result = new ResponseFrame().create(flags, pageBytes([page.entries], page.end))
  writePage(result, [page.entries], page)
  return result
}
