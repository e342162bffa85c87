export default async function revalidate(_request, response) {
  await response.revalidate('/props')
  response.end()
}
