//! Dependencies between transactions, and the circles among them that isolation rules out.

use std::collections::VecDeque;

use super::{Anomaly, Level, Transaction};
use crate::history::Outcome;

/// Why one transaction comes before another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    WriteWrite,
    WriteRead,
    ReadWrite,
    RealTime,
}

/// One comes before the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dependency<'h> {
    pub from: usize,
    pub kind: Kind,
    /// Where it shows; empty for [`Kind::RealTime`].
    pub list: &'h str,
    pub to: usize,
}

/// How many *rw* a circle may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Skips {
    None,
    One,
    /// Any number, never two in a row.
    Apart,
    Any,
}

/// Transactions, and behind them moments: one for each end of a transaction, in their order. Through
/// these real time is told with few edges.
pub(super) struct Graph<'h> {
    transactions: usize,
    /// By where they come from.
    edges: Vec<Vec<Dependency<'h>>>,
}

impl<'h> Graph<'h> {
    /// What real time says.
    pub fn new(history: &[Transaction]) -> Graph<'h> {
        let mut ends: Vec<(u64, usize)> = history
            .iter()
            .enumerate()
            .filter(|(_, transaction)| transaction.outcome != Outcome::Unknown)
            .map(|(index, transaction)| (transaction.returned, index))
            .collect();
        ends.sort_unstable();
        let transactions = history.len();
        let mut graph = Graph {
            transactions,
            edges: vec![Vec::new(); transactions + ends.len()],
        };
        for (moment, (_, ended)) in ends.iter().enumerate() {
            let node = transactions + moment;
            graph.add(*ended, Kind::RealTime, "", node);
            if moment > 0 {
                graph.add(node - 1, Kind::RealTime, "", node);
            }
        }
        for (index, transaction) in history.iter().enumerate() {
            let before = ends.partition_point(|(returned, _)| *returned < transaction.invoked);
            if before > 0 {
                graph.add(transactions + before - 1, Kind::RealTime, "", index);
            }
        }
        graph
    }

    pub fn add(&mut self, from: usize, kind: Kind, list: &'h str, to: usize) {
        if from != to {
            self.edges[from].push(Dependency {
                from,
                kind,
                list,
                to,
            });
        }
    }

    /// The plainest anomaly there is, with a shortest circle that shows it.
    pub fn anomaly(&self, level: Level) -> Option<(Anomaly, Vec<Dependency<'h>>)> {
        use Kind::{ReadWrite, RealTime, WriteRead, WriteWrite};
        if !self.has_circle(level) {
            return None;
        }
        let searches = [
            (Anomaly::WriteCycle, &[WriteWrite][..], Skips::None),
            (
                Anomaly::CircularInformationFlow,
                &[WriteWrite, WriteRead],
                Skips::None,
            ),
            (
                Anomaly::SingleAntiDependency,
                &[WriteWrite, WriteRead, ReadWrite],
                Skips::One,
            ),
            (
                Anomaly::NonadjacentAntiDependencies,
                &[WriteWrite, WriteRead, ReadWrite],
                Skips::Apart,
            ),
            (
                Anomaly::StaleStart,
                &[WriteWrite, WriteRead, ReadWrite, RealTime],
                Skips::Apart,
            ),
            // No others are left where two in a row are allowed.
            (
                Anomaly::AntiDependencyCycle,
                &[WriteWrite, WriteRead, ReadWrite],
                Skips::Any,
            ),
            (
                Anomaly::RealTimeViolation,
                &[WriteWrite, WriteRead, ReadWrite, RealTime],
                Skips::Any,
            ),
        ];
        let (anomaly, circle) = searches.into_iter().find_map(|(anomaly, kinds, skips)| {
            let circle = self.shortest_circle(kinds, skips)?;
            Some((anomaly, circle))
        })?;
        // Who has read a list, and writes to it behind another whom it has not seen.
        let list = circle[0].list;
        let overwrites = |it: &Dependency<'_>| it.list == list && it.kind != WriteRead;
        match anomaly {
            Anomaly::SingleAntiDependency if circle.iter().all(overwrites) => {
                Some((Anomaly::LostUpdate, circle))
            }
            _ => Some((anomaly, circle)),
        }
    }

    /// Nodes are visited in two states: whether a *rw* led there. Circles with two in a row are no
    /// matter under snapshot isolation, so that another is not followed then.
    fn next(&self, node: usize, level: Level) -> impl Iterator<Item = usize> {
        let (at, after_skip) = (node / 2, node % 2 == 1);
        let ignores_skips = after_skip && level == Level::Snapshot;
        let edges = self.edges[at].iter();
        edges
            .filter(move |edge| !(ignores_skips && edge.kind == Kind::ReadWrite))
            .map(|edge| edge.to * 2 + usize::from(edge.kind == Kind::ReadWrite))
    }

    /// Whether there is any circle that must not be: whether something is left when everything is
    /// taken away that nothing comes before.
    fn has_circle(&self, level: Level) -> bool {
        let nodes = self.edges.len() * 2;
        let mut before = vec![0; nodes];
        for node in 0..nodes {
            self.next(node, level).for_each(|next| before[next] += 1);
        }
        let mut free: Vec<usize> = (0..nodes).filter(|node| before[*node] == 0).collect();
        let mut taken = 0;
        while let Some(node) = free.pop() {
            taken += 1;
            for next in self.next(node, level) {
                before[next] -= 1;
                if before[next] == 0 {
                    free.push(next);
                }
            }
        }
        taken < nodes
    }

    fn shortest_circle(&self, kinds: &[Kind], skips: Skips) -> Option<Vec<Dependency<'h>>> {
        let circles = (0..self.transactions).filter_map(|start| self.circle(start, kinds, skips));
        circles.min_by_key(Vec::len)
    }

    /// A shortest circle through a transaction, by breadth-first search.
    fn circle(&self, start: usize, kinds: &[Kind], skips: Skips) -> Option<Vec<Dependency<'h>>> {
        let goal = (start, skips == Skips::One);
        let mut came_by: Vec<[Option<Dependency<'h>>; 2]> = vec![[None; 2]; self.edges.len()];
        // The state that each was reached from.
        let mut came_from = vec![[false; 2]; self.edges.len()];
        let mut queue = VecDeque::from([(start, false)]);
        while let Some((at, skipped)) = queue.pop_front() {
            for edge in self.edges[at].iter().filter(|it| kinds.contains(&it.kind)) {
                let skips_now = edge.kind == Kind::ReadWrite;
                if skips_now && (skipped || skips == Skips::None) {
                    continue;
                }
                let next = match skips {
                    Skips::One => skipped || skips_now,
                    Skips::None | Skips::Apart => skips_now,
                    Skips::Any => false,
                };
                let seen = &mut came_by[edge.to][usize::from(next)];
                if seen.is_some() {
                    continue;
                }
                *seen = Some(*edge);
                came_from[edge.to][usize::from(next)] = skipped;
                if (edge.to, next) == goal {
                    return Some(self.without_moments(&came_by, &came_from, goal));
                }
                queue.push_back((edge.to, next));
            }
        }
        None
    }

    /// The way back from a goal to where the search began, which is the same transaction.
    fn without_moments(
        &self,
        came_by: &[[Option<Dependency<'h>>; 2]],
        came_from: &[[bool; 2]],
        goal: (usize, bool),
    ) -> Vec<Dependency<'h>> {
        let mut circle: Vec<Dependency<'h>> = Vec::new();
        let (mut at, mut state) = goal;
        loop {
            let place = usize::from(state);
            let Some(edge) = came_by[at][place] else {
                break;
            };
            match circle.last_mut() {
                // Through a moment, of which nobody wants to hear.
                Some(later) if later.from >= self.transactions => later.from = edge.from,
                _ => circle.push(edge),
            }
            state = came_from[at][place];
            at = edge.from;
            if (at, state) == (goal.0, false) {
                break;
            }
        }
        circle.reverse();
        circle
    }
}
