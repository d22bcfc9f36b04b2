//! A copy-on-write B+tree from keys to their newest changes.
//!
//! Nodes are shared between the writer's tree and published trees. A change copies the shared nodes on its path and
//! modifies the others in place, so a node is copied only once per batch. Branches store the number of live keys below
//! each child, so counting a range takes O(log n).
//!
//! Nodes are split and joined on the way down, before they are entered, so an operation never has to go back up. A
//! branch has few children because copying it updates the reference count of each.

use std::ops::ControlFlow;
use std::sync::Arc;

use kvorum_types::{KeyRange, RangeEnd};

use super::Head;
use super::leaf::{LEAF_KEYS_MAX, Leaf};
use super::packed::Packed;

const BRANCH_CHILDREN_MAX: usize = 24;
const BRANCH_CHILDREN_MIN: usize = BRANCH_CHILDREN_MAX / 4;

const _: () = assert!(BRANCH_CHILDREN_MIN >= 2 && LEAF_KEYS_MAX >= 8);

/// The tree. A clone is an immutable snapshot and costs one reference count.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Child,
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Leaf),
    Branch(Branch),
}

/// The children in order. `separators[i]` is above all keys of child `i` and not above any key of child `i + 1`.
#[derive(Clone, Debug)]
struct Branch {
    /// Shared with the copies of this branch that have as many children.
    separators: Arc<Packed>,
    children: Vec<Child>,
}

#[derive(Clone, Debug)]
struct Child {
    node: Arc<Node>,
    live_count: u64,
}

impl Default for Tree {
    fn default() -> Tree {
        let node = Arc::new(Node::Leaf(Leaf::default()));
        Tree { root: Child { node, live_count: 0 } }
    }
}

impl Tree {
    /// The number of live keys.
    pub fn live_count(&self) -> u64 {
        self.root.live_count
    }

    /// The newest change of a key, which may be a tombstone.
    pub fn get(&self, key: &[u8]) -> Option<&Head> {
        let mut node = self.root.node.as_ref();
        loop {
            match node {
                Node::Leaf(leaf) => {
                    return leaf.keys.search(key).ok().map(|place| &leaf.heads[place]);
                }
                Node::Branch(branch) => node = &branch.children[branch.place_of(key)].node,
            }
        }
    }

    /// Replaces the newest change of a key by the result of `replace`, and returns the old and the new one. For a key
    /// that stays live this takes one descent.
    pub fn update(
        &mut self,
        key: &[u8],
        replace: impl FnOnce(Option<&Head>) -> Head,
    ) -> (Option<Head>, Head) {
        let mut node = Arc::make_mut(&mut self.root.node);
        let found = loop {
            match node {
                Node::Leaf(leaf) => {
                    break leaf.keys.search(key).ok().map(|place| &mut leaf.heads[place]);
                }
                Node::Branch(branch) => {
                    let place = branch.place_of(key);
                    node = Arc::make_mut(&mut branch.children[place].node);
                }
            }
        };
        let old = found.as_deref().copied();
        let head = replace(old.as_ref());
        match found {
            Some(found) if found.live_count() == head.live_count() => *found = head,
            // The counts on the path change, and a node may have to be split.
            _ => self.set(key, head, old.as_ref()),
        }
        (old, head)
    }

    /// Sets the newest change of a key. `old` must be the current result of [`Tree::get`].
    pub fn set(&mut self, key: &[u8], head: Head, old: Option<&Head>) {
        debug_assert_eq!(self.get(key), old, "the old head is the present one");
        let old_live_count = old.map_or(0, Head::live_count);
        let is_new = old.is_none();
        if is_new && self.root.node.is_full() {
            self.grow(key);
        }
        let mut child = &mut self.root;
        loop {
            child.live_count = child.live_count - old_live_count + head.live_count();
            match Arc::make_mut(&mut child.node) {
                Node::Leaf(leaf) => return leaf.set(key, head),
                Node::Branch(branch) => {
                    let mut place = branch.place_of(key);
                    if is_new && branch.children[place].node.is_full() {
                        branch.split_child(place, key);
                        place = branch.place_of(key);
                    }
                    child = &mut branch.children[place];
                }
            }
        }
    }

    /// Removes a key. `old` must be the current result of [`Tree::get`].
    pub fn remove(&mut self, key: &[u8], old: &Head) {
        debug_assert_eq!(self.get(key), Some(old), "the old head is the present one");
        let mut child = &mut self.root;
        loop {
            child.live_count -= old.live_count();
            match Arc::make_mut(&mut child.node) {
                Node::Leaf(leaf) => {
                    leaf.remove(key);
                    break;
                }
                Node::Branch(branch) => {
                    let mut place = branch.place_of(key);
                    if branch.children[place].node.is_small() && branch.children.len() > 1 {
                        branch.join_child(place);
                        place = branch.place_of(key);
                    }
                    child = &mut branch.children[place];
                }
            }
        }
        self.shrink();
    }

    /// Adds a level above a full root.
    fn grow(&mut self, key: &[u8]) {
        let mut branch = Branch { separators: Arc::default(), children: vec![self.root.clone()] };
        // Drop the other reference to the root node, so that the split need not copy it.
        self.root.node = Arc::new(Node::Leaf(Leaf::default()));
        branch.split_child(0, key);
        self.root.node = Arc::new(Node::Branch(branch));
    }

    /// Removes levels at the top that have only one child.
    fn shrink(&mut self) {
        while let Node::Branch(branch) = self.root.node.as_ref()
            && let [only] = branch.children.as_slice()
        {
            self.root = only.clone();
        }
    }

    /// The number of live keys in a range.
    pub fn count(&self, range: &KeyRange) -> u64 {
        if range.is_empty() {
            return 0;
        }
        match &range.end {
            RangeEnd::Point => self.get(&range.start).map_or(0, Head::live_count),
            RangeEnd::Unbounded => self.live_count() - self.live_count_below(&range.start),
            RangeEnd::Before(end) => {
                self.live_count_below(end) - self.live_count_below(&range.start)
            }
        }
    }

    /// The number of live keys that sort below `key`.
    fn live_count_below(&self, key: &[u8]) -> u64 {
        let mut below = 0;
        let mut node = self.root.node.as_ref();
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let place = leaf.keys.search(key).unwrap_or_else(|place| place);
                    return below + leaf.heads[..place].iter().map(Head::live_count).sum::<u64>();
                }
                Node::Branch(branch) => {
                    let place = branch.place_of(key);
                    below += branch.children[..place].iter().map(|c| c.live_count).sum::<u64>();
                    node = &branch.children[place].node;
                }
            }
        }
    }

    /// Visits the keys of a range in order, deleted ones included, until `visit` returns `Break`.
    pub fn visit<'a>(
        &'a self,
        range: &KeyRange,
        mut visit: impl FnMut(&'a [u8], &'a Head) -> ControlFlow<()>,
    ) {
        let mut path: Vec<std::slice::Iter<'a, Child>> = Vec::new();
        let (mut leaf, first) = self.descend(&range.start, &mut path);
        let mut first = Some(first);
        loop {
            for place in first.take().unwrap_or(0)..leaf.len() {
                let key = leaf.keys.get(place);
                if !range.contains(key) || visit(key, &leaf.heads[place]).is_break() {
                    return;
                }
            }
            match next_leaf(&mut path) {
                Some(next) => leaf = next,
                None => return,
            }
        }
    }

    /// Finds the first key at or above `key`, as a leaf and a position, and stores the path to the following leaves.
    fn descend<'a>(
        &'a self,
        key: &[u8],
        path: &mut Vec<std::slice::Iter<'a, Child>>,
    ) -> (&'a Leaf, usize) {
        let mut node = self.root.node.as_ref();
        loop {
            match node {
                Node::Leaf(leaf) => {
                    return (leaf, leaf.keys.search(key).unwrap_or_else(|place| place));
                }
                Node::Branch(branch) => {
                    let place = branch.place_of(key);
                    path.push(branch.children[place + 1..].iter());
                    node = &branch.children[place].node;
                }
            }
        }
    }
}

/// Advances `path` to the next leaf.
fn next_leaf<'a>(path: &mut Vec<std::slice::Iter<'a, Child>>) -> Option<&'a Leaf> {
    let mut node = loop {
        match path.last_mut()?.next() {
            Some(child) => break child.node.as_ref(),
            None => {
                path.pop();
            }
        }
    };
    loop {
        match node {
            Node::Leaf(leaf) => return Some(leaf),
            Node::Branch(branch) => {
                let mut children = branch.children.iter();
                // A branch always has children.
                node = children.next()?.node.as_ref();
                path.push(children);
            }
        }
    }
}

impl Node {
    fn is_full(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.is_full(),
            Node::Branch(branch) => branch.children.len() >= BRANCH_CHILDREN_MAX,
        }
    }

    fn is_small(&self) -> bool {
        match self {
            Node::Leaf(leaf) => leaf.is_small(),
            Node::Branch(branch) => branch.children.len() < BRANCH_CHILDREN_MIN,
        }
    }

    fn live_count(&self) -> u64 {
        match self {
            Node::Leaf(leaf) => leaf.live_count(),
            Node::Branch(branch) => branch.children.iter().map(|child| child.live_count).sum(),
        }
    }
}

impl Branch {
    /// The position of the child that a key belongs to.
    fn place_of(&self, key: &[u8]) -> usize {
        match self.separators.search(key) {
            Ok(place) => place + 1,
            Err(place) => place,
        }
    }

    fn separators_mut(&mut self) -> &mut Packed {
        Arc::make_mut(&mut self.separators)
    }

    /// Splits a full child in two. `key` is the key about to be inserted.
    fn split_child(&mut self, place: usize, key: &[u8]) {
        let child = &mut self.children[place];
        let (upper, separator) = match Arc::make_mut(&mut child.node) {
            Node::Leaf(leaf) => {
                let (upper, separator) = leaf.split(key);
                (Node::Leaf(upper), separator)
            }
            Node::Branch(branch) => {
                let is_at_end = branch.place_of(key) + 1 == branch.children.len();
                let count = branch.children.len();
                let (upper, separator) =
                    branch.split_at(if is_at_end { count * 3 / 4 } else { count / 2 });
                (Node::Branch(upper), separator)
            }
        };
        self.insert_upper(place, upper, &separator);
    }

    /// Inserts the part that was split off child `place` after it.
    fn insert_upper(&mut self, place: usize, upper: Node, separator: &[u8]) {
        let live_count = upper.live_count();
        self.children[place].live_count -= live_count;
        self.separators_mut().insert(place, separator);
        self.children.insert(place + 1, Child { node: Arc::new(upper), live_count });
    }

    fn split_at(&mut self, place: usize) -> (Branch, Vec<u8>) {
        let children = self.children.split_off(place);
        let separators = Arc::new(self.separators_mut().split_off(place));
        let separator = self.separators.get(place - 1).to_vec();
        self.separators_mut().remove(place - 1);
        (Branch { separators, children }, separator)
    }

    /// Joins a small child with a neighbour, or balances the two if their content does not fit into one node.
    fn join_child(&mut self, place: usize) {
        let lower = if place + 1 < self.children.len() { place } else { place - 1 };
        let upper = self.children.remove(lower + 1);
        let separator = self.separators.get(lower).to_vec();
        self.separators_mut().remove(lower);
        let child = &mut self.children[lower];
        child.live_count += upper.live_count;
        let split = match (Arc::make_mut(&mut child.node), upper.node.as_ref()) {
            (Node::Leaf(lower), Node::Leaf(upper)) => {
                lower.append(upper);
                lower.is_full().then(|| {
                    let (upper, separator) = lower.split_at(lower.len() / 2);
                    (Node::Leaf(upper), separator)
                })
            }
            (Node::Branch(lower), Node::Branch(upper)) => {
                let separators = lower.separators_mut();
                separators.insert(separators.len(), &separator);
                separators.append(&upper.separators);
                lower.children.extend_from_slice(&upper.children);
                (lower.children.len() >= BRANCH_CHILDREN_MAX).then(|| {
                    let (upper, separator) = lower.split_at(lower.children.len() / 2);
                    (Node::Branch(upper), separator)
                })
            }
            _ => unreachable!("all leaves of a tree are at one depth"),
        };
        if let Some((upper, separator)) = split {
            self.insert_upper(lower, upper, &separator);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use kvorum_random::Random;

    use super::*;

    fn content(tree: &Tree, range: &KeyRange) -> Vec<(Vec<u8>, Head)> {
        let mut found = Vec::new();
        tree.visit(range, |key, head| {
            found.push((key.to_vec(), *head));
            ControlFlow::Continue(())
        });
        found
    }

    fn check(tree: &Tree, model: &BTreeMap<Vec<u8>, Head>, random: &mut Random) {
        let whole: Vec<_> = model.iter().map(|(key, head)| (key.clone(), *head)).collect();
        assert_eq!(content(tree, &KeyRange::all()), whole);
        let live = |keys: &mut dyn Iterator<Item = (&Vec<u8>, &Head)>| {
            keys.map(|(_, head)| head.live_count()).sum::<u64>()
        };
        assert_eq!(tree.live_count(), live(&mut model.iter()));
        for _ in 0..10 {
            let start = Bytes::from(key(random.below(3000)));
            let end = Bytes::from(key(random.below(3000)));
            let range = KeyRange { start, end: RangeEnd::Before(end) };
            let wanted = live(&mut model.iter().filter(|(key, _)| range.contains(key)));
            assert_eq!(tree.count(&range), wanted, "{range:?}");
            if !range.is_empty() {
                let found = content(tree, &range).len();
                assert_eq!(found, model.keys().filter(|key| range.contains(key)).count());
            }
        }
    }

    fn key(number: u64) -> Vec<u8> {
        // Lengths vary, and a few keys are very long.
        let tail = if number.is_multiple_of(100) { 3000 } else { number as usize % 30 };
        [format!("key-{number:05}").into_bytes(), vec![b'x'; tail]].concat()
    }

    #[test]
    fn the_tree_agrees_with_a_map_and_pinned_trees_never_change() {
        let mut random = Random::new(42);
        let mut tree = Tree::default();
        let mut model = BTreeMap::new();
        let mut pinned = Vec::new();
        for step in 0..30_000u64 {
            // Grow for a while, then shrink.
            let removes = if step % 10_000 < 5000 { 2 } else { 7 };
            let key = key(random.below(3000));
            let old = tree.get(&key).copied();
            assert_eq!(old, model.get(&key).copied());
            if random.below(10) < removes {
                if let Some(old) = old {
                    tree.remove(&key, &old);
                    model.remove(&key);
                }
            } else {
                let main = step as i64 + 2;
                let head = match random.below(4) {
                    0 => Head::tombstone(main, step),
                    _ => Head::live(main, main, 1, step, 0),
                };
                assert_eq!(tree.update(&key, |_| head), (old, head));
                model.insert(key, head);
            }
            if step % 1500 == 0 {
                check(&tree, &model, &mut random);
                pinned.push((tree.clone(), model.clone()));
            }
        }
        for (tree, model) in &pinned {
            check(tree, model, &mut random);
        }
        for (key, head) in model.clone() {
            tree.remove(&key, &head);
        }
        check(&tree, &BTreeMap::new(), &mut random);
    }

    #[test]
    fn keys_in_order_fill_the_leaves() {
        let mut tree = Tree::default();
        for number in 0..10_000u64 {
            tree.set(format!("{number:08}").as_bytes(), Head::live(2, 2, 1, number, 0), None);
        }
        let mut leaves = 0;
        let mut path = Vec::new();
        tree.descend(b"", &mut path);
        while next_leaf(&mut path).is_some() {
            leaves += 1;
        }
        assert!(leaves < 10_000 / (LEAF_KEYS_MAX - 2), "{leaves} leaves");
    }
}
