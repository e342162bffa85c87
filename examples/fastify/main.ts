/** A web application that keeps no state of its own. Run as many copies as you like. */
import cookie from '@fastify/cookie'
import rateLimit from '@fastify/rate-limit'
import session from '@fastify/session'
import fastify from 'fastify'
import { connect } from 'sunwise/client'
import { fastifyRateLimitStore } from 'sunwise/rate-limit'
import { fastifySessionStore } from 'sunwise/session'

declare module 'fastify' {
  interface Session {
    user?: string
  }
}

const secret = process.env['SECRET']
if (secret === undefined) throw new Error('Set SECRET to 32 or more characters, the same for every copy')

const store = connect({ endpoints: ['http://127.0.0.1:7070', 'http://127.0.0.1:7071', 'http://127.0.0.1:7072'] })
const app = fastify()
app.addHook('onClose', () => store.close())

await app.register(cookie)
await app.register(session, {
  secret,
  store: fastifySessionStore(store),
  saveUninitialized: false,
  cookie: { maxAge: 30 * 60_000, secure: 'auto', sameSite: 'lax' },
})
await app.register(rateLimit, { global: false, store: fastifyRateLimitStore(store) })

// A real application checks a password here.
app.post<{ Params: { user: string } }>('/login/:user', async (request) => {
  await request.session.regenerate()
  request.session.user = request.params.user
  return { user: request.session.user }
})

app.post('/logout', async (request) => {
  await request.session.destroy()
  return { user: null }
})

app.get('/me', async (request) => ({ user: request.session.user ?? null }))

app.get('/report', { config: { rateLimit: { max: 5, timeWindow: '10 minutes' } } }, async () => ({ sales: 42 }))

console.log(await app.listen({ host: '127.0.0.1', port: Number(process.env['PORT'] ?? 3000) }))
