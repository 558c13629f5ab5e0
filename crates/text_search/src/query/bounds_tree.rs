//! A static k-d tree of rectangles in longitude and latitude.

use geometry::FlatPoint;

/// The least and the greatest longitude, and the same for the latitude.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds([[f64; 2]; 2]);

/// The middle of a slice is its root, and the two halves are its subtrees.
#[derive(Debug)]
pub(super) struct BoundsTree<T>(Vec<Node<T>>);

#[derive(Debug)]
struct Node<T> {
    item: T,
    own: Bounds,
    subtree: Bounds,
}

impl Bounds {
    const EMPTY: Bounds = Bounds([[f64::MAX, f64::MIN]; 2]);

    pub fn of(points: &[FlatPoint]) -> Bounds {
        let each = points.iter().map(|it| Bounds([[it.x; 2], [it.y; 2]]));
        each.fold(Bounds::EMPTY, Bounds::union)
    }

    pub fn overlaps(&self, other: &Bounds) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|(a, b)| a[0] <= b[1] && b[0] <= a[1])
    }

    fn union(self, other: Bounds) -> Bounds {
        let (a, b) = (self.0, other.0);
        Bounds([0, 1].map(|axis| [a[axis][0].min(b[axis][0]), a[axis][1].max(b[axis][1])]))
    }
}

impl<T> BoundsTree<T> {
    pub fn new(items: impl IntoIterator<Item = (Bounds, T)>) -> BoundsTree<T> {
        let mut nodes = Vec::from_iter(items.into_iter().map(|(own, item)| Node {
            item,
            own,
            subtree: own,
        }));
        arrange(&mut nodes);
        BoundsTree(nodes)
    }

    /// Visits the items that overlap `area`, and returns the number of nodes that it has entered.
    pub fn each_in(&self, area: &Bounds, mut visit: impl FnMut(&T)) -> usize {
        each_in(&self.0, area, &mut visit)
    }
}

/// Splits along the axis on which the corners are spread more widely, and returns the bounds of all.
fn arrange<T>(nodes: &mut [Node<T>]) -> Bounds {
    let corners = nodes
        .iter()
        .map(|it| Bounds(it.own.0.map(|[least, _]| [least; 2])));
    let Some(Bounds([[west, east], [south, north]])) = corners.reduce(Bounds::union) else {
        return Bounds::EMPTY;
    };
    let corner = |node: &Node<T>| node.own.0[usize::from(north - south > east - west)][0];
    let (low, root, high) =
        nodes.select_nth_unstable_by(nodes.len() / 2, |a, b| corner(a).total_cmp(&corner(b)));
    root.subtree = root.own.union(arrange(low)).union(arrange(high));
    root.subtree
}

fn each_in<T>(nodes: &[Node<T>], area: &Bounds, visit: &mut impl FnMut(&T)) -> usize {
    match nodes.split_at(nodes.len() / 2) {
        (low, [root, high @ ..]) if root.subtree.overlaps(area) => {
            if root.own.overlaps(area) {
                visit(&root.item);
            }
            1 + each_in(low, area, visit) + each_in(high, area, visit)
        }
        _ => 0,
    }
}
