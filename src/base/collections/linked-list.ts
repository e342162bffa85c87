/** A doubly linked list whose items hold the links, so that no operation allocates or searches. */

/** An item can be in one list at a time. */
export type Linked<Item> = { previous: Item | undefined; next: Item | undefined }

export class LinkedList<Item extends Linked<Item>> {
  first: Item | undefined = undefined
  size = 0
  last: Item | undefined = undefined

  push(item: Item): void {
    item.previous = this.last
    if (this.last === undefined) this.first = item
    else this.last.next = item
    this.last = item
    this.size++
  }

  unshift(item: Item): void {
    item.next = this.first
    if (this.first === undefined) this.last = item
    else this.first.previous = item
    this.first = item
    this.size++
  }

  /** Removes an item, which must be in this list. */
  remove(item: Item): void {
    const { previous, next } = item
    if (previous === undefined) this.first = next
    else previous.next = next
    if (next === undefined) this.last = previous
    else next.previous = previous
    item.previous = undefined
    item.next = undefined
    this.size--
  }

  shift(): Item | undefined {
    const { first } = this
    if (first !== undefined) this.remove(first)
    return first
  }

  /** Returns the items in a new array, so that the caller can change the list while it iterates. */
  toArray(): Item[] {
    const items: Item[] = []
    for (let item = this.first; item !== undefined; item = item.next) items.push(item)
    return items
  }
}
