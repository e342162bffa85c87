export default async function Page() {
  const response = await fetch(`${process.env.SOURCE_URL}/tagged`, { cache: 'force-cache', next: { tags: ['tagged'] } })
  return <p>{await response.text()}</p>
}
