export default async function Page() {
  const response = await fetch(`${process.env.SOURCE_URL}/plain`)
  return <p>{await response.text()}</p>
}
