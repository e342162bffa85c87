export function Brand() {
  return (
    <span class="brand">
      <img src="console/icon.svg" alt="" />
      Sunwise
    </span>
  )
}
