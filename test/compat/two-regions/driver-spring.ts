/** Unlike the other drivers, this one calls no library, but replays its commands. driver.ts describes the protocol. */
import { createInterface } from 'node:readline'
import { type SpringAction, SpringSessions } from '../../support/spring-session.ts'

for await (const line of createInterface(process.stdin)) {
  const [, url, action, cookie] = JSON.parse(line) as ['session', string, SpringAction, string]
  const { port, pathname } = new URL(url)
  try {
    using sessions = await SpringSessions.connect(Number(port), Number(pathname.slice(1)))
    console.log(JSON.stringify({ result: await sessions.request(action, cookie) }))
  } catch (thrown) {
    console.log(JSON.stringify({ error: String(thrown) }))
  }
}
