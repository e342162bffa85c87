/** A fastify server that stores nothing. GET returns a constant, and PUT only reads the body. */
import { unusedPort } from '../../test/support/unused-port.ts'
import { Processes, waitUntilOk } from './processes.ts'
import type { Servers } from './server-under-load.ts'

/** Runs this file in a new process. It receives a token like Sunwise's, and ignores it. */
export function startFastify(valueBytes: number): Promise<Servers> {
  return Processes.start(async (processes) => {
    const port = await unusedPort()
    processes.spawnNode(import.meta.filename, [String(port), String(valueBytes)])
    await waitUntilOk(`http://127.0.0.1:${port}/v1/kv/default/ready`)
    return { ports: [port], processes, token: 'x'.repeat(68) }
  })
}

async function serve(port: number, valueBytes: number): Promise<void> {
  const { fastify } = await import('fastify')
  const value = Buffer.alloc(valueBytes, 'v')
  const server = fastify()
  server.addContentTypeParser('application/octet-stream', { parseAs: 'buffer' }, (_request, body, done) =>
    done(null, body),
  )
  server.get('/v1/kv/*', (_request, reply) => {
    reply.header('content-type', 'application/octet-stream').send(value)
  })
  server.put('/v1/kv/*', (request, reply) => {
    if ((request.body as Buffer).length !== value.length) throw new Error('The body is incomplete')
    reply.code(204).send()
  })
  await server.listen({ host: '127.0.0.1', port })
}

if (import.meta.main) await serve(Number(process.argv[2]), Number(process.argv[3]))
