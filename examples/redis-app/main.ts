/** A web application that was written for Redis. Only `REDIS_URL` says where its data is. */
import type { AddressInfo } from 'node:net'
import { promisify } from 'node:util'
import { RedisStore } from 'connect-redis'
import express from 'express'
import session from 'express-session'
import { RateLimiterRedis, RateLimiterRes } from 'rate-limiter-flexible'
import { createClient } from 'redis'

declare module 'express-session' {
  interface SessionData {
    user: string
  }
}

const secret = process.env['SECRET']
if (secret === undefined) throw new Error('Set SECRET to a random text, the same for every copy')

const redis = createClient({ url: process.env['REDIS_URL'] ?? 'redis://127.0.0.1:6379' })
// Without a listener, a lost connection ends the process. With one, the client connects again.
redis.on('error', (error) => console.error(`Redis: ${error.message}`))
await redis.connect()

const limiter = new RateLimiterRedis({ storeClient: redis, useRedisPackage: true, points: 10, duration: 600 })
const app = express()
app.use(
  session({
    secret,
    store: new RedisStore({ client: redis }),
    resave: false,
    saveUninitialized: false,
    cookie: { maxAge: 30 * 60_000, secure: 'auto', sameSite: 'lax' },
  }),
)

// A real application checks a password here.
app.post('/login/:user', async (request, response) => {
  await promisify(request.session.regenerate).call(request.session)
  request.session.user = request.params.user
  // express-session also saves by itself, but then it responds with 200 even if that fails.
  await promisify(request.session.save).call(request.session)
  response.json({ user: request.session.user })
})

app.get('/report', async (request, response) => {
  const { user } = request.session
  if (user === undefined) return void response.sendStatus(401)
  try {
    const { consumedPoints } = await limiter.consume(user)
    response.json({ user, reports: consumedPoints })
  } catch (error) {
    if (!(error instanceof RateLimiterRes)) throw error
    response.sendStatus(429)
  }
})

const server = app.listen(Number(process.env['PORT'] ?? 3000), '127.0.0.1', (error) => {
  if (error !== undefined) throw error
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
})
