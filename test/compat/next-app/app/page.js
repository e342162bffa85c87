import { cacheTag } from 'next/cache'
import { Release } from './release.js'

async function draw() {
  'use cache'
  cacheTag('page')
  return crypto.randomUUID()
}

export default async function Page() {
  return (
    <p>
      {await draw()}
      <Release />
    </p>
  )
}
