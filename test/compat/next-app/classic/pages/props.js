export const getStaticProps = () => ({ props: { value: crypto.randomUUID() } })

export default function Page({ value }) {
  return <p>{value}</p>
}
