import { cacheTag } from 'next/cache'

async function load() {
  'use cache'
  cacheTag('source')
  const response = await fetch(process.env.SOURCE_URL)
  if (!response.ok) throw new Error('The data source is down')
  return await response.text()
}

export default async function Page() {
  return <p>{await load()}</p>
}
