import { cacheTag } from 'next/cache'

async function draw(name) {
  'use cache: remote'
  cacheTag(name)
  return crypto.randomUUID()
}

export async function GET(request) {
  return new Response(await draw(request.nextUrl.searchParams.get('name')))
}
