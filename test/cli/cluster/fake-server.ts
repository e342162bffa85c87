/** A server with fixed documents, for tests of commands. */
import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { runCommandLine } from '../../../src/cli/program.ts'
import { listen } from '../../support/listen.ts'
import { FakeTerminal } from '../fake-terminal.ts'

/** Documents by `METHOD PATH`, or `preview`. A list is served in order, and its last one from then on. */
export type Documents = Readonly<Record<string, unknown>>

export class FakeServer implements AsyncDisposable {
  /** The POST requests, except previews. */
  readonly bodies: string[] = []
  readonly #documents: Documents
  readonly #server = createServer((request, response) => {
    let body = ''
    request.on('data', (part: Buffer) => {
      body += part.toString()
    })
    request.on('end', () => {
      const path = request.url!.split('?')[0]!
      const isPreview = body.includes('"mode":"preview"')
      if (request.method === 'POST' && !isPreview) this.bodies.push(`${path} ${body}`)
      response.setHeader('content-type', 'application/json')
      const changed = isPreview ? { isPossible: true, risks: [] } : { epoch: 8 }
      const found = this.#documents[isPreview ? 'preview' : `${request.method} ${path}`] ?? changed
      response.end(JSON.stringify(!Array.isArray(found) ? found : found.length > 1 ? found.shift() : found[0]))
    })
  })

  constructor(documents: Documents) {
    this.#documents = documents
  }

  async run(
    words: readonly string[],
    terminal = new FakeTerminal(),
  ): Promise<{ code: number; terminal: FakeTerminal }> {
    if (!this.#server.listening) await listen(this.#server)
    const endpoint = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
    const machinery = { startServer: () => assert.fail('The command must not start a server') }
    const code = await runCommandLine([...words, '--endpoint', endpoint], terminal, machinery)
    return { code, terminal }
  }

  async print(...words: readonly string[]): Promise<string> {
    const { code, terminal } = await this.run(words)
    assert.equal(code, 0, terminal.errorText)
    return terminal.output
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    this.#server.close()
  }
}
