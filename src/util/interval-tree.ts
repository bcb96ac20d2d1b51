// Finds the intervals that contain a key in logarithmic time: a treap ordered by interval, in which each node knows the highest
// end in its subtree.

/** Each character is one byte of a key, so that strings compare as keys do. The end is exclusive. */
export interface Interval {
  readonly start: string;
  readonly end: string;
}

interface Node<T> extends Interval {
  readonly items: Set<T>;
  readonly priority: number;
  maxEnd: string;
  left: Tree<T>;
  right: Tree<T>;
}

type Tree<T> = Node<T> | undefined;

export class IntervalTree<T> {
  #root: Tree<T>;

  get isEmpty(): boolean {
    return this.#root === undefined;
  }

  /** Returns a function that removes the item. */
  add(interval: Interval, item: T): () => void {
    const node = this.#find(interval) ?? this.#insert(interval);
    node.items.add(item);
    return () => {
      if (node.items.delete(item) && node.items.size === 0) this.#root = remove(this.#root, node);
    };
  }

  /** Returns whether any interval contains the key. */
  contains(key: string): boolean {
    let node = this.#root;
    while (node !== undefined && (key < node.start || key >= node.end))
      node = node.left !== undefined && key < node.left.maxEnd ? node.left : node.right;
    return node !== undefined;
  }

  /** Calls `visit` with the items of each interval that contains the key. */
  visit(key: string, visit: (items: ReadonlySet<T>) => void): void {
    visitContaining(this.#root, key, visit);
  }

  #find(interval: Interval): Tree<T> {
    let node = this.#root;
    while (node !== undefined && (node.start !== interval.start || node.end !== interval.end)) {
      node = precedes(interval, node) ? node.left : node.right;
    }
    return node;
  }

  #insert({ start, end }: Interval): Node<T> {
    const items = new Set<T>();
    const node = {
      start,
      end,
      items,
      priority: Math.random(),
      maxEnd: end,
      left: undefined,
      right: undefined,
    };
    const [before, after] = split(this.#root, node);
    this.#root = merge(merge(before, node), after);
    return node;
  }
}

function precedes(a: Interval, b: Interval): boolean {
  return a.start === b.start ? a.end < b.end : a.start < b.start;
}

function visitContaining<T>(tree: Tree<T>, key: string, visit: (items: ReadonlySet<T>) => void): void {
  if (tree === undefined || tree.maxEnd <= key) return;
  visitContaining(tree.left, key, visit);
  if (key < tree.start) return;
  if (key < tree.end) visit(tree.items);
  visitContaining(tree.right, key, visit);
}

function link<T>(node: Node<T>, left: Tree<T>, right: Tree<T>): Node<T> {
  node.left = left;
  node.right = right;
  node.maxEnd = node.end;
  if (left !== undefined && left.maxEnd > node.maxEnd) node.maxEnd = left.maxEnd;
  if (right !== undefined && right.maxEnd > node.maxEnd) node.maxEnd = right.maxEnd;
  return node;
}

/** Returns the nodes that precede the interval, and the others. */
function split<T>(tree: Tree<T>, at: Interval): readonly [Tree<T>, Tree<T>] {
  if (tree === undefined) return [undefined, undefined];
  if (precedes(tree, at)) {
    const [before, after] = split(tree.right, at);
    return [link(tree, tree.left, before), after];
  }
  const [before, after] = split(tree.left, at);
  return [before, link(tree, after, tree.right)];
}

/** Every node of `first` must precede every node of `second`. */
function merge<T>(first: Tree<T>, second: Tree<T>): Tree<T> {
  if (first === undefined || second === undefined) return first ?? second;
  return first.priority > second.priority
    ? link(first, first.left, merge(first.right, second))
    : link(second, merge(first, second.left), second.right);
}

function remove<T>(tree: Tree<T>, node: Node<T>): Tree<T> {
  if (tree === undefined || tree === node) return merge(tree?.left, tree?.right);
  return precedes(node, tree)
    ? link(tree, remove(tree.left, node), tree.right)
    : link(tree, tree.left, remove(tree.right, node));
}
