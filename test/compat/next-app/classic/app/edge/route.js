export { POST } from '../revalidate/route.js'

export const runtime = 'edge'

export async function GET() {
  const response = await fetch(`${process.env.SOURCE_URL}/edge`, { cache: 'force-cache', next: { tags: ['edge'] } })
  return new Response(await response.text())
}
