import { cacheTag } from 'next/cache'

async function draw() {
  'use cache'
  cacheTag('page')
  return crypto.randomUUID()
}

export default async function Page() {
  return <p>{await draw()}</p>
}
