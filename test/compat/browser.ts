/** An HTTP client with one cookie. */
import { once } from 'node:events'
import type { Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { TestContext } from 'node:test'

export class Browser {
  cookie = ''
  origin: string

  constructor(origin: string) {
    this.origin = origin
  }

  async request(path: string, method = 'GET'): Promise<{ status: number; text: string; headers: Headers }> {
    const response = await fetch(this.origin + path, { method, headers: { cookie: this.cookie } })
    this.cookie = response.headers.getSetCookie()[0]?.split(';')[0] ?? this.cookie
    return { status: response.status, text: await response.text(), headers: response.headers }
  }

  /** Returns another browser with the same cookie. */
  copy(): Browser {
    return Object.assign(new Browser(this.origin), { cookie: this.cookie })
  }
}

/** Listens until the test ends, and returns the origin. */
export async function serve(t: TestContext, server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}
