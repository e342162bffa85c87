/**
 * Replays the commands of Spring Session's default repository, `RedisSessionRepository`, and the
 * handshake of its client Lettuce. The order of the commands comes from reading their sources. The
 * libraries do not run here, because the tests install nothing from Maven.
 */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { type Resp, RespClient } from './redis.ts'

export type SpringAction = 'login' | 'visit' | 'save' | 'logout'
type Fields = Readonly<Record<string, string>>

export const inactiveMsMax = 1_800_000
export const sessionKeyOf = (id: string): string => `spring:session:sessions:${id}`
const userField = 'sessionAttr:SPRING_SECURITY_CONTEXT'
const tokenField = 'sessionAttr:CSRF_TOKEN'
const requestField = 'sessionAttr:SPRING_SECURITY_SAVED_REQUEST'

/** Java's serialization of a short string. It stands for any object, and like all of them is not UTF-8. */
const serialized = (text: string): string => `\xac\xed\x00\x05t\x00${String.fromCharCode(text.length)}${text}`
const headerBytes = serialized('').length
const everyByte = String.fromCharCode(...Array(256).keys())

export class SpringSessions implements Disposable {
  readonly #client: RespClient

  private constructor(client: RespClient) {
    this.#client = client
  }

  static async connect(port: number, database: number): Promise<SpringSessions> {
    const client = await RespClient.connect(port)
    const sessions = new SpringSessions(client)
    const hello = (await sessions.#call('HELLO', 3)) as Map<Resp, Resp>
    const types = ['id', 'mode', 'version', 'role'].map((name) => typeof hello.get(name))
    assert.deepEqual(types, ['number', 'string', 'string', 'string'], 'Lettuce casts these fields')
    if (database > 0) await sessions.#call('SELECT', database)
    await sessions.#call('CLIENT', 'SETINFO', 'lib-name', 'Lettuce')
    await sessions.#call('CLIENT', 'SETINFO', 'lib-ver', '7.0.0.RELEASE/0000000')
    // Lettuce ignores an error of this command.
    await client.call('CLIENT', 'MAINT_NOTIFICATIONS', 'on')
    return sessions
  }

  /** Serves one request. `user` is empty if nobody is logged in after it. Rejects with the server's error. */
  async request(action: SpringAction, cookie = ''): Promise<{ user: string; cookie: string }> {
    if (action === 'login') return { user: 'ada', cookie: await this.logIn(await this.showLoginPage()) }
    const user = (await this.#find(cookie)).get(userField)?.slice(headerBytes) ?? ''
    if (user === '') return { user, cookie }
    if (action === 'logout') {
      await this.#call('DEL', sessionKeyOf(cookie))
      return { user: '', cookie }
    }
    await this.#update(cookie, cookie, action === 'save' ? { 'sessionAttr:cart': serialized(randomUUID()) } : {})
    return { user, cookie }
  }

  /** Creates a session without a user, and returns its id. */
  async showLoginPage(): Promise<string> {
    const id = randomUUID()
    await this.#write(id, {
      creationTime: serialized(String(Date.now())),
      maxInactiveInterval: serialized(String(inactiveMsMax / 1000)),
      [tokenField]: serialized(randomUUID()),
      [requestField]: everyByte,
    })
    return id
  }

  /** Returns the new id that the session gets, as a defence against session fixation. */
  async logIn(id: string): Promise<string> {
    const newId = randomUUID()
    assert.ok((await this.#find(id)).has(tokenField))
    // A removed attribute is stored as an empty value.
    await this.#update(id, newId, { [userField]: serialized('ada'), [tokenField]: '' })
    return newId
  }

  async #find(id: string): Promise<Map<string, string>> {
    const fields = (await this.#call('HGETALL', sessionKeyOf(id))) as Map<string, string>
    if (fields.size === 0) return fields
    // Spring Session throws an IllegalStateException for such a hash.
    for (const name of ['creationTime', 'lastAccessedTime', 'maxInactiveInterval'])
      assert.ok(fields.has(name), `The session lacks ${name}`)
    assert.equal(fields.get(requestField), everyByte)
    return fields
  }

  async #update(id: string, newId: string, changes: Fields): Promise<void> {
    assert.equal(await this.#call('EXISTS', sessionKeyOf(id)), 1)
    if (newId !== id) await this.#call('RENAME', sessionKeyOf(id), sessionKeyOf(newId))
    await this.#write(newId, changes)
  }

  async #write(id: string, changes: Fields): Promise<void> {
    const nowMs = Date.now()
    const fields = Object.entries({ ...changes, lastAccessedTime: serialized(String(nowMs)) })
    await this.#call('HMSET', sessionKeyOf(id), ...fields.flat())
    assert.equal(await this.#call('PEXPIREAT', sessionKeyOf(id), nowMs + inactiveMsMax), 1)
  }

  async #call(...args: readonly (string | number)[]): Promise<Resp> {
    const reply = await this.#client.call(...args)
    if (typeof reply === 'object' && reply !== null && 'error' in reply) throw new Error(reply.error)
    return reply
  }

  [Symbol.dispose](): void {
    this.#client.close()
  }
}
