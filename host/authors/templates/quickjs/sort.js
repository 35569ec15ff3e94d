// Sorts with a comparator as Node does. The standard leaves the order open if a comparator has only
// two results, such as `a < b ? -1 : 0`, and the engine's order differs from Node's. Sorting
// without a comparator stays with the engine.

/** @typedef {(first: any, second: any) => number} Comparator */

/** The length of the runs that are sorted by insertion before they are merged. */
const RUN = 6;

const TYPED = Object.getPrototypeOf(Uint8Array.prototype);
const { sort: sortArray, toSorted: toSortedArray, toSpliced } = Array.prototype;
const { sort: sortTyped, toSorted: toSortedTyped, toReversed, values } = TYPED;

/**
 * Merges the sorted ranges of `items` that meet at `middle`.
 * @type {(items: unknown[], compare: Comparator, ...bounds: number[]) => void}
 */
function merge(items, compare, start, middle, end) {
  if (!(+compare(items[middle], items[middle - 1]) < 0)) return;
  const earlier = items.slice(start, middle);
  const count = earlier.length;
  let left = 0;
  let right = middle;
  let to = start;
  for (;;) {
    if (+compare(items[right], earlier[left]) < 0) {
      items[to++] = items[right++];
      if (right === end) break;
    } else {
      items[to++] = earlier[left++];
      if (left === count) return;
    }
  }
  while (left < count) items[to++] = earlier[left++];
}

/**
 * Sorts `items` in place. As in Node, the comparator gets the later element first, and that element
 * moves ahead only if the result is negative. The unary plus refuses a bigint result.
 * @type {(items: unknown[], compare: Comparator) => void}
 */
function mergeSort(items, compare) {
  const { length } = items;
  for (let next = 1; next < length; next++) {
    const item = items[next];
    const start = next - (next % RUN);
    let at = next;
    for (; at > start && +compare(item, items[at - 1]) < 0; at--) items[at] = items[at - 1];
    items[at] = item;
  }
  for (let width = RUN; width < length; width *= 2) {
    for (let middle = width; middle < length; middle += 2 * width) {
      merge(items, compare, middle - width, middle, Math.min(middle + width, length));
    }
  }
}

/**
 * Sorts an array-like object, with undefined after the other values and holes last. The object is
 * unchanged if the comparator throws.
 * @type {(list: any, compare: Comparator) => any}
 */
function sortList(list, compare) {
  const length = Math.min(Math.trunc(+list.length), Number.MAX_SAFE_INTEGER);
  const items = [];
  let count = 0;
  let present = 0;
  for (let at = 0; at < length; at++) {
    if (!(at in list)) continue;
    const item = list[at];
    if (item !== undefined) items[count++] = item;
    present++;
  }
  mergeSort(items, compare);
  for (let at = 0; at < present; at++) list[at] = items[at];
  for (let at = present; at < length; at++) delete list[at];
  return list;
}

/**
 * Sorts `items` and stores them in the typed array `target`. For typed arrays, Node passes the
 * earlier element first, and moves the later one ahead only if the result is positive.
 * @type {(target: any, items: unknown[], compare: Comparator) => any}
 */
function sortInto(target, items, compare) {
  mergeSort(items, (later, earlier) => 0 - compare(earlier, later));
  for (let at = 0; at < items.length; at++) target[at] = items[at];
  return target;
}

// The engine's methods also report a wrong comparator or receiver.
Object.assign(Array.prototype, {
  /** @type {(this: any, compare?: Comparator) => unknown} */
  sort(compare) {
    const isValid = typeof compare === "function" && this !== undefined && this !== null;
    return isValid ? sortList(Object(this), compare) : sortArray.call(this, compare);
  },
  /** @type {(this: any, compare?: Comparator) => unknown} */
  toSorted(compare) {
    if (typeof compare !== "function") return toSortedArray.call(this, compare);
    return sortList(toSpliced.call(this, 0, 0), compare);
  },
});

Object.assign(TYPED, {
  /** @type {(this: any, compare?: Comparator) => unknown} */
  sort(compare) {
    if (typeof compare !== "function") return sortTyped.call(this, compare);
    return sortInto(this, [...values.call(this)], compare);
  },
  /** @type {(this: any, compare?: Comparator) => unknown} */
  toSorted(compare) {
    if (typeof compare !== "function") return toSortedTyped.call(this, compare);
    // Unlike slice, toReversed allocates an array of the same type without calling a subclass.
    return sortInto(toReversed.call(this), [...values.call(this)], compare);
  },
});
