/**
 * Encodes the value that a script has returned in RESP, by the rules of Redis. It reads the value
 * from the untrusted heap, but writes every line itself. So a script cannot forge the replies to
 * later commands, which a proxy may pass to other clients.
 */
import { RedisLimits } from '../../../config.ts'
import type { RespVersion } from '../../../model/redis/reply.ts'
import { type Heap, isOfType, LuaType, type LuaValue, type Reference } from './heap-format.ts'
import { longOf } from './library/integers.ts'
import { numberText } from './library/redis.ts'

/** Ends a reply whose table contains itself. */
const depthMax = 2000
const replyBytesMin = '_\r\n'.length

/** `script` is the version that the script has chosen with `redis.setresp`. */
export type RespVersions = { readonly client: RespVersion; readonly script: RespVersion }

/** Returns binary text, or undefined if the reply is too large. @throws if the heap is damaged */
export function scriptReplyOf(heap: Heap, value: LuaValue, versions: RespVersions): string | undefined {
  return new ScriptReplyWriter(heap, versions).write(value)
}

const untilZero = (text: string): string => text.split('\0', 1)[0]!

class ScriptReplyWriter {
  #text = ''
  /** For each open table, the items that are not written yet, the next one last. */
  readonly #open: LuaValue[][] = []
  #items = 0
  readonly #heap: Heap
  readonly #versions: RespVersions
  readonly #isResp3: boolean

  constructor(heap: Heap, versions: RespVersions) {
    this.#heap = heap
    this.#versions = versions
    this.#isResp3 = versions.client === 3
  }

  write(value: LuaValue): string | undefined {
    const open = this.#open
    this.#value(value)
    while (Math.max(this.#text.length, replyBytesMin * this.#items) <= RedisLimits.replyBytesMax) {
      while (open.at(-1)?.length === 0) open.pop()
      if (open.length === 0) return this.#text
      this.#value(open.at(-1)!.pop())
    }
    return undefined
  }

  #value(value: LuaValue): void {
    if (typeof value === 'number') this.#text += `:${Number.isSafeInteger(value) ? value : longOf(value)}\r\n`
    else if (value?.type === LuaType.string) this.#bulk('$', this.#heap.textOf(value))
    else if (value?.type === LuaType.boolean) this.#boolean(value.address !== 0)
    else if (value?.type !== LuaType.table) this.#null()
    else if (this.#open.length > depthMax) this.#line('-', 'ERR reached lua stack limit')
    else this.#table(value)
  }

  #table(table: Reference): void {
    const heap = this.#heap
    const numbered = new Map<number, LuaValue>()
    let named: Map<string, LuaValue> | undefined
    heap.forEach(table, (key, item) => {
      if (typeof key === 'number') numbered.set(key, item)
      else if (key.type === LuaType.string) named = (named ?? new Map()).set(heap.textOf(key), item)
    })
    if (named !== undefined && this.#special(named)) return
    const items: LuaValue[] = []
    while (numbered.has(items.length + 1)) items.push(numbered.get(items.length + 1))
    this.#begin(`*${items.length}`, items)
  }

  #begin(head: string, items: LuaValue[]): void {
    this.#text += `${head}\r\n`
    this.#items += items.length
    this.#open.push(items.reverse())
  }

  /** Writes a table such as `{err = ...}` or `{map = ...}`. Returns false for any other. */
  #special(fields: ReadonlyMap<string, LuaValue>): boolean {
    const [err, ok, bigNumber] = ['err', 'ok', 'big_number'].map((name) => this.#textOf(fields.get(name)))
    const [double, map, set] = [fields.get('double'), fields.get('map'), fields.get('set')]
    const verbatim = this.#verbatimOf(fields.get('verbatim_string'))
    if (err !== undefined) this.#line('-', untilZero(err).replace(/(?<![\r\n])[\r\n]+$/, ''))
    else if (ok !== undefined) this.#line('+', untilZero(ok))
    else if (typeof double === 'number') this.#scalar(',', Object.is(double, -0) ? '-0' : numberText(double))
    else if (bigNumber !== undefined) this.#scalar('(', bigNumber.replace(/[\r\n]/g, ' '))
    else if (verbatim !== undefined) this.#bulk(this.#isResp3 ? '=' : '$', verbatim)
    else if (isOfType(map, LuaType.table)) this.#entries(map, true)
    else if (isOfType(set, LuaType.table)) this.#entries(set, false)
    else return false
    return true
  }

  #verbatimOf(table: LuaValue): string | undefined {
    if (!isOfType(table, LuaType.table)) return undefined
    const [format, text] = ['format', 'string'].map((name) => this.#textOf(this.#heap.find(table, name)))
    if (format === undefined || text === undefined) return undefined
    return this.#isResp3 ? `${untilZero(format).slice(0, 3).padEnd(3)}:${text}` : text
  }

  #entries(table: Reference, isMap: boolean): void {
    const items: LuaValue[] = []
    this.#heap.forEach(table, (key, item) => void (isMap ? items.push(key, item) : items.push(key)))
    if (this.#isResp3) this.#begin(isMap ? `%${items.length / 2}` : `~${items.length}`, items)
    else this.#begin(`*${items.length}`, items)
  }

  #textOf(value: LuaValue): string | undefined {
    return isOfType(value, LuaType.string) ? this.#heap.textOf(value) : undefined
  }

  #boolean(isTrue: boolean): void {
    if (this.#versions.script === 3 && this.#isResp3) this.#line('#', isTrue ? 't' : 'f')
    else if (isTrue || this.#versions.script === 3) this.#line(':', isTrue ? '1' : '0')
    else this.#null()
  }

  #null(): void {
    this.#text += this.#isResp3 ? '_\r\n' : '$-1\r\n'
  }

  #scalar(mark: string, text: string): void {
    if (this.#isResp3) this.#line(mark, text)
    else this.#bulk('$', text)
  }

  #line(mark: string, text: string): void {
    this.#text += `${mark}${text.replace(/[\r\n]/g, ' ')}\r\n`
  }

  #bulk(mark: string, text: string): void {
    this.#text += `${mark}${text.length}\r\n${text}\r\n`
  }
}
