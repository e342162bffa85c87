import { revalidatePath, revalidateTag } from 'next/cache'

export async function POST(request) {
  const { tag, path, profile } = Object.fromEntries(request.nextUrl.searchParams)
  if (path === undefined) revalidateTag(tag, profile ?? { expire: 0 })
  else revalidatePath(path)
  return new Response()
}
