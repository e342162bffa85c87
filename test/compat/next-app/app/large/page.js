import { randomBytes } from 'node:crypto'
import { cacheTag } from 'next/cache'

async function draw() {
  'use cache'
  cacheTag('large')
  return `${crypto.randomUUID()} ${randomBytes(600_000).toString('hex')}`
}

export default async function Page() {
  return <p>{await draw()}</p>
}
