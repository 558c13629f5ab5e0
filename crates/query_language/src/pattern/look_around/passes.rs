//! Runs the automata over a text, and keeps their deterministic states for the next text.
//!
//! Each position of the text has a *label*, which stands for the set of assertions found to hold
//! there. A step has two table lookups: the label selects the nodes that are reachable without
//! reading, and the character selects their successors.

use document::{DocumentError, work};

use super::automata::{Assertion, Automata, Automaton, Node, NodeId};
use crate::interruption;
use crate::key_table::KeyTable;

/// The labels of a longer text are freed after its search.
const KEPT_LABELS_MAX: usize = 64 << 10;
/// The bytes of one pass that count as one [`interruption`] step.
const BYTES_PER_STEP: usize = 16;
const LABELS_MAX: usize = 1 << u8::BITS;
/// A transition that has not been computed.
const UNKNOWN: u32 = u32::MAX;

/// Why a search did not end.
pub(super) enum Stop {
    /// There is no room for another state or label.
    Full,
    Failed(DocumentError),
}

#[derive(Debug)]
pub(super) struct Passes {
    /// The label of each offset of the current text.
    labels: Vec<u8>,
    /// The assertions of each label.
    sets: Vec<u64>,
    /// For each assertion and label, the label that has this assertion too; 0 if it is not known.
    extended: Vec<[u8; LABELS_MAX]>,
    /// One for each assertion, and one for the whole pattern.
    states: Vec<States>,
    states_bytes_max: usize,
}

/// The deterministic states of one automaton. A state is a sorted list of nodes.
#[derive(Debug, Default)]
struct States {
    /// The states after a character, and their transitions by label.
    open: KeyTable,
    by_label: Vec<u32>,
    /// The states before a character, and their transitions by symbol.
    closed: KeyTable,
    by_symbol: Vec<u32>,
    accepts: Vec<bool>,
}

/// One automaton on one text.
struct Pass<'p> {
    automata: &'p Automata,
    automaton: &'p Automaton,
    states: &'p mut States,
    /// The memory that `states` may take.
    bytes_max: usize,
}

impl From<DocumentError> for Stop {
    fn from(error: DocumentError) -> Stop {
        Stop::Failed(error)
    }
}

impl Passes {
    pub fn new(automata: &Automata, states_bytes_max: usize) -> Passes {
        let assertions = automata.assertions.len();
        Passes {
            labels: Vec::new(),
            sets: vec![0],
            states_bytes_max,
            extended: vec![[0; LABELS_MAX]; assertions],
            states: (0..=assertions).map(|_| States::default()).collect(),
        }
    }

    /// The memory that is kept between searches.
    pub fn bytes(&self) -> usize {
        let states: usize = self.states.iter().map(States::bytes).sum();
        states + self.labels.capacity() + size_of_val(&self.extended[..])
    }

    /// Calls `visit` with the start of each match, from the last one, until it returns false.
    pub fn run(
        &mut self,
        automata: &Automata,
        text: &str,
        visit: &mut dyn FnMut(usize) -> bool,
    ) -> Result<(), Stop> {
        self.labels.clear();
        self.labels.resize(text.len() + 1, 0);
        let used_bytes = self.states.iter().map(States::bytes).sum();
        let mut room = self.states_bytes_max.saturating_sub(used_bytes);
        let (whole, of_assertions) = self.states.split_last_mut().expect("it is always there");
        let (labels, sets) = (&mut self.labels[..], &mut self.sets);
        for (number, assertion) in automata.assertions.iter().enumerate() {
            let extended = &mut self.extended[number];
            let mut mark = |label: &mut u8, sets: &mut Vec<u64>| -> Result<(), Stop> {
                let known = &mut extended[usize::from(*label)];
                if *known == 0 {
                    *known = u8::try_from(sets.len()).map_err(|_| Stop::Full)?;
                    sets.push(sets[usize::from(*label)] | (1 << number));
                }
                *label = *known;
                Ok(())
            };
            let mut mark_all = |offsets: &mut dyn Iterator<Item = usize>| -> Result<(), Stop> {
                for offset in offsets {
                    mark(&mut labels[offset], sets)?;
                }
                Ok(())
            };
            let line_breaks = text.match_indices('\n').map(|it| it.0);
            match assertion {
                Assertion::TextStart => mark_all(&mut [0].into_iter())?,
                Assertion::TextEnd => mark_all(&mut [text.len()].into_iter())?,
                Assertion::LineStart => mark_all(&mut line_breaks.map(|it| it + 1).chain([0]))?,
                Assertion::LineEnd => mark_all(&mut line_breaks.chain([text.len()]))?,
                Assertion::Around(automaton) if automaton.may_match(text) => {
                    let mut pass = Pass::new(automata, automaton, &mut of_assertions[number], room);
                    pass.run(text, (labels, sets), |_, label, sets| {
                        mark(label, sets).map(|()| true)
                    })?;
                    room = pass.bytes_max.saturating_sub(pass.states.bytes());
                }
                Assertion::Around(_) => {}
            }
        }
        let mut pass = Pass::new(automata, &automata.whole, whole, room);
        pass.run(text, (labels, sets), |offset, _, _| Ok(visit(offset)))?;
        if self.labels.capacity() > KEPT_LABELS_MAX {
            self.labels = Vec::new();
        }
        Ok(())
    }
}

impl States {
    fn bytes(&self) -> usize {
        let transitions = self.by_label.len() + self.by_symbol.len();
        self.open.bytes() + self.closed.bytes() + transitions * size_of::<u32>()
    }
}

impl<'p> Pass<'p> {
    fn new(
        automata: &'p Automata,
        automaton: &'p Automaton,
        states: &'p mut States,
        room: usize,
    ) -> Pass<'p> {
        Pass {
            automata,
            automaton,
            bytes_max: states.bytes() + room,
            states,
        }
    }

    /// Calls `accept` at each offset where the automaton accepts, until it returns false.
    fn run(
        &mut self,
        text: &str,
        (labels, sets): (&mut [u8], &mut Vec<u64>),
        mut accept: impl FnMut(usize, &mut u8, &mut Vec<u64>) -> Result<bool, Stop>,
    ) -> Result<(), Stop> {
        work::charge(text.len()).map_err(DocumentError::from)?;
        interruption::count(text.len() / BYTES_PER_STEP)?;
        let (is_backward, symbols) = (self.automaton.is_backward, self.automata.symbols());
        let mut characters = text.chars();
        // The first state has no nodes.
        let mut open = 0;
        if self.states.by_label.is_empty() {
            self.open_state(Vec::new())?;
        }
        loop {
            let unread = characters.as_str().len();
            let offset = if is_backward {
                unread
            } else {
                text.len() - unread
            };
            let label = usize::from(labels[offset]);
            let mut closed = self.states.by_label[open * LABELS_MAX + label];
            if closed == UNKNOWN {
                closed = self.close(open, sets[label])?;
                self.states.by_label[open * LABELS_MAX + label] = closed;
            }
            let closed = closed as usize;
            if self.states.accepts[closed] && !accept(offset, &mut labels[offset], sets)? {
                return Ok(());
            }
            let next = if is_backward {
                characters.next_back()
            } else {
                characters.next()
            };
            let Some(character) = next else {
                return Ok(());
            };
            let transition = closed * symbols + self.automata.symbol(character);
            if self.states.by_symbol[transition] == UNKNOWN {
                self.states.by_symbol[transition] = self.read(closed, character)?;
            }
            open = self.states.by_symbol[transition] as usize;
        }
    }

    /// The nodes that accept or read, and can be reached from a state or from the start, at a
    /// position where the assertions in `set` hold.
    #[cold]
    fn close(&mut self, open: usize, set: u64) -> Result<u32, Stop> {
        let nodes = &self.automaton.nodes;
        self.count_work()?;
        let mut pending = Vec::from_iter(decoded(self.states.open.key(open)));
        pending.push(self.automaton.start);
        let (mut is_seen, mut reached) = (vec![false; nodes.len()], Vec::new());
        while let Some(id) = pending.pop() {
            if std::mem::replace(&mut is_seen[usize::from(id)], true) {
                continue;
            }
            match &nodes[usize::from(id)] {
                Node::Accept | Node::Character { .. } => reached.push(id),
                Node::Any(nexts) => pending.extend(nexts),
                Node::Test {
                    assertion,
                    holds,
                    next,
                } => pending.extend((((set >> assertion) & 1 == 1) == *holds).then_some(*next)),
            }
        }
        let accepts = (reached.iter()).any(|it| matches!(nodes[usize::from(*it)], Node::Accept));
        let (key, states) = (encoded(reached), &mut *self.states);
        if let Some(known) = states.closed.find(&key) {
            return Ok(known as u32);
        }
        let transitions = states.by_symbol.len() + self.automata.symbols();
        states.by_symbol.resize(transitions, UNKNOWN);
        states.accepts.push(accepts);
        let number = states.closed.insert(&key);
        self.checked(number)
    }

    #[cold]
    fn read(&mut self, closed: usize, character: char) -> Result<u32, Stop> {
        self.count_work()?;
        let successor = |id: NodeId| match self.automaton.nodes[usize::from(id)] {
            Node::Character { class, next } if self.automata.contains(class, character) => {
                Some(next)
            }
            _ => None,
        };
        let successors = decoded(self.states.closed.key(closed)).filter_map(successor);
        let successors = successors.collect();
        self.open_state(successors)
    }

    fn open_state(&mut self, nodes: Vec<NodeId>) -> Result<u32, Stop> {
        let (key, states) = (encoded(nodes), &mut *self.states);
        if let Some(known) = states.open.find(&key) {
            return Ok(known as u32);
        }
        let transitions = states.by_label.len() + LABELS_MAX;
        states.by_label.resize(transitions, UNKNOWN);
        let number = states.open.insert(&key);
        self.checked(number)
    }

    fn checked(&self, new_state: usize) -> Result<u32, Stop> {
        if self.states.bytes() > self.bytes_max {
            return Err(Stop::Full);
        }
        Ok(new_state as u32)
    }

    fn count_work(&self) -> Result<(), DocumentError> {
        let steps = 1 + self.automaton.nodes.len() / BYTES_PER_STEP;
        work::charge_steps(steps)?;
        interruption::count(steps)
    }
}

fn encoded(mut nodes: Vec<NodeId>) -> Vec<u8> {
    nodes.sort_unstable();
    nodes.dedup();
    nodes.into_iter().flat_map(NodeId::to_le_bytes).collect()
}

fn decoded(key: &[u8]) -> impl Iterator<Item = NodeId> {
    key.as_chunks().0.iter().copied().map(NodeId::from_le_bytes)
}
