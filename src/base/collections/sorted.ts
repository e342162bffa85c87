/** Like `toSorted`, which allocates a kilobyte of work space even for two items. */
export function sorted<Item>(items: readonly Item[], compare: (a: Item, b: Item) => number): Item[] {
  if (items.length > 16) return items.toSorted(compare)
  const result = items.slice()
  for (let next = 1; next < items.length; next++) {
    let at = next
    for (; at > 0 && compare(result[at - 1]!, items[next]!) > 0; at--) result[at] = result[at - 1]!
    result[at] = items[next]!
  }
  return result
}
