//! Compiles a pattern and each of its look-arounds into a nondeterministic automaton over characters
//! (Thompson's construction).

use regex_automata::util::prefilter::Prefilter;
use regex_automata::{MatchKind, Span};
use regex_syntax::hir::{
    Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look, Repetition,
};

use crate::pattern::program;
use crate::pattern::rewrite::COUNTED_STEP;

/// The results of the assertions at one position are the bits of a `u64`.
const ASSERTIONS_MAX: usize = 64;
/// The limit on the nodes of all automata, which counted repetitions multiply.
const NODES_MAX: usize = 4_096;
/// The limit on the ranges of characters that the pattern distinguishes.
const SYMBOLS_MAX: usize = 4_096;
/// The number of searches for required text that precede one pass.
const REQUIRED_MAX: usize = 4;
/// The number of places in a sequence at which required text is looked for.
const REQUIRED_STARTS_MAX: usize = 8;
/// The parser knows no look-around, so each becomes a group whose name begins with one of these.
const GROUP_NAMES: [(&str, &str); 4] = [
    ("(?=", "ahead"),
    ("(?!", "not_ahead"),
    ("(?<=", "behind"),
    ("(?<!", "not_behind"),
];

/// The immutable part of a compiled pattern.
#[derive(Debug)]
pub(in crate::pattern) struct Automata {
    /// Each depends only on earlier ones.
    pub(super) assertions: Vec<Assertion>,
    pub(super) whole: Automaton,
    classes: Vec<ClassUnicode>,
    /// The first code point of each *symbol*: a range of characters that no class divides.
    symbol_starts: Vec<u32>,
    ascii_symbols: [u8; 128],
}

#[derive(Debug)]
pub(super) enum Assertion {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    Around(Automaton),
}

#[derive(Debug)]
pub(super) struct Automaton {
    pub nodes: Vec<Node>,
    pub start: NodeId,
    /// Whether it reads the text from the end, and so accepts where a match starts.
    pub is_backward: bool,
    /// Searches for text that every match needs.
    required: Vec<Prefilter>,
}

pub(super) type NodeId = u16;

#[derive(Debug)]
pub(super) enum Node {
    Accept,
    Character {
        class: usize,
        next: NodeId,
    },
    Any(Vec<NodeId>),
    Test {
        assertion: usize,
        holds: bool,
        next: NodeId,
    },
}

#[derive(Default)]
struct Compiler<'h> {
    /// Each with its pattern, so that a repeated one takes a single pass.
    assertions: Vec<(&'h Hir, Assertion)>,
    classes: Vec<ClassUnicode>,
    steps: usize,
}

impl Automata {
    /// Compiles the source of a backtracking program; `None` if it is not supported.
    pub fn of(source: &str) -> Option<Automata> {
        let parsed = program::parse(&with_named_groups(source), "").ok()?;
        let mut compiler = Compiler::default();
        let whole = compiler.automaton(&parsed, true)?;
        let ranges = compiler.classes.iter().flat_map(ClassUnicode::ranges);
        let bounds = ranges.flat_map(|it| [u32::from(it.start()), u32::from(it.end()) + 1]);
        let mut symbol_starts = Vec::from_iter(bounds.chain([0]));
        symbol_starts.sort_unstable();
        symbol_starts.dedup();
        (symbol_starts.len() <= SYMBOLS_MAX).then(|| Automata {
            assertions: compiler.assertions.into_iter().map(|it| it.1).collect(),
            whole,
            classes: compiler.classes,
            ascii_symbols: std::array::from_fn(|it| symbol_of(&symbol_starts, it as u32) as u8),
            symbol_starts,
        })
    }

    pub(super) fn symbols(&self) -> usize {
        self.symbol_starts.len()
    }

    #[inline]
    pub(super) fn symbol(&self, character: char) -> usize {
        match self.ascii_symbols.get(character as usize) {
            Some(symbol) => usize::from(*symbol),
            None => symbol_of(&self.symbol_starts, character.into()),
        }
    }

    pub(super) fn contains(&self, class: usize, character: char) -> bool {
        let ranges = self.classes[class].ranges();
        let after = ranges.partition_point(|it| it.end() < character);
        ranges.get(after).is_some_and(|it| it.start() <= character)
    }
}

impl Automaton {
    /// False only if it accepts nowhere in `text`. Much faster than a pass.
    pub fn may_match(&self, text: &str) -> bool {
        let is_there = |it: &Prefilter| it.find(text.as_bytes(), Span::from(0..text.len()));
        self.required.iter().all(|it| is_there(it).is_some())
    }

    fn add(&mut self, node: Node) -> Option<NodeId> {
        self.nodes.push(node);
        NodeId::try_from(self.nodes.len() - 1).ok()
    }
}

impl<'h> Compiler<'h> {
    fn automaton(&mut self, pattern: &'h Hir, is_backward: bool) -> Option<Automaton> {
        let mut automaton = Automaton {
            nodes: vec![Node::Accept],
            start: 0,
            is_backward,
            required: Vec::new(),
        };
        automaton.start = self.compile(pattern, 0, &mut automaton)?;
        add_required(pattern, &mut automaton.required);
        Some(automaton)
    }

    /// Adds the nodes that read `pattern` and continue at `next`, and returns the first. The parser
    /// limits the depth of the recursion.
    fn compile(&mut self, pattern: &'h Hir, next: NodeId, out: &mut Automaton) -> Option<NodeId> {
        self.count_step()?;
        match pattern.kind() {
            HirKind::Empty => Some(next),
            HirKind::Literal(literal) => {
                let characters = str::from_utf8(&literal.0).ok()?.chars();
                last_read_first(characters, out)
                    .into_iter()
                    .try_fold(next, |next, it| {
                        self.character(
                            &ClassUnicode::new([ClassUnicodeRange::new(it, it)]),
                            next,
                            out,
                        )
                    })
            }
            HirKind::Class(Class::Unicode(class)) => self.character(class, next, out),
            HirKind::Class(Class::Bytes(class)) => {
                self.character(&class.to_unicode_class()?, next, out)
            }
            HirKind::Concat(parts) => last_read_first(parts.iter(), out)
                .into_iter()
                .try_fold(next, |next, part| self.compile(part, next, out)),
            HirKind::Alternation(parts) => {
                let starts = parts.iter().map(|part| self.compile(part, next, out));
                let starts = starts.collect::<Option<_>>()?;
                out.add(Node::Any(starts))
            }
            HirKind::Repetition(repetition) => self.repetition(repetition, next, out),
            HirKind::Capture(group) if group.name.is_none() => self.compile(&group.sub, next, out),
            HirKind::Capture(_) | HirKind::Look(_) => {
                let assertion = self.assertion(pattern)?;
                let holds = !matches!(pattern.kind(), HirKind::Capture(it) if is_negative(it));
                out.add(Node::Test {
                    assertion,
                    holds,
                    next,
                })
            }
        }
    }

    fn count_step(&mut self) -> Option<()> {
        self.steps += 1;
        (self.steps <= NODES_MAX).then_some(())
    }

    fn character(
        &mut self,
        class: &ClassUnicode,
        next: NodeId,
        out: &mut Automaton,
    ) -> Option<NodeId> {
        self.count_step()?;
        let known = self.classes.iter().position(|it| it == class);
        let class = known.unwrap_or_else(|| {
            self.classes.push(class.clone());
            self.classes.len() - 1
        });
        out.add(Node::Character { class, next })
    }

    fn repetition(
        &mut self,
        repetition: &'h Repetition,
        next: NodeId,
        out: &mut Automaton,
    ) -> Option<NodeId> {
        let Repetition { min, max, sub, .. } = repetition;
        let optional = match max {
            Some(max) => (*min..*max).try_fold(next, |rest, _| {
                let once = self.compile(sub, rest, out)?;
                out.add(Node::Any(vec![once, next]))
            })?,
            None => {
                let again = out.add(Node::Any(Vec::new()))?;
                let once = self.compile(sub, again, out)?;
                out.nodes[usize::from(again)] = Node::Any(vec![once, next]);
                again
            }
        };
        (0..*min).try_fold(optional, |rest, _| self.compile(sub, rest, out))
    }

    /// The number of the assertion that `pattern` tests or negates.
    fn assertion(&mut self, pattern: &'h Hir) -> Option<usize> {
        let is_same = |known: &Hir| match (known.kind(), pattern.kind()) {
            (HirKind::Capture(known), HirKind::Capture(group)) => {
                is_ahead(known) == is_ahead(group) && known.sub == group.sub
            }
            (known, look) => known == look,
        };
        if let Some(number) = self.assertions.iter().position(|it| is_same(it.0)) {
            return Some(number);
        }
        let assertion = match pattern.kind() {
            HirKind::Capture(group) => {
                Assertion::Around(self.automaton(&group.sub, is_ahead(group))?)
            }
            HirKind::Look(Look::Start) => Assertion::TextStart,
            HirKind::Look(Look::End) => Assertion::TextEnd,
            HirKind::Look(Look::StartLF) => Assertion::LineStart,
            HirKind::Look(Look::EndLF) => Assertion::LineEnd,
            _ => return None,
        };
        self.assertions.push((pattern, assertion));
        (self.assertions.len() <= ASSERTIONS_MAX).then(|| self.assertions.len() - 1)
    }
}

/// Literal parentheses are escaped numerically, and the source has no named groups of its own.
fn with_named_groups(source: &str) -> String {
    let source = source.replace(COUNTED_STEP, "");
    let mut named = String::with_capacity(2 * source.len());
    let mut rest = source.as_str();
    while let Some(at) = rest.find('(') {
        named.push_str(&rest[..at]);
        rest = &rest[at..];
        let opening = GROUP_NAMES.iter().find(|it| rest.starts_with(it.0));
        named += &opening.map_or("(".to_owned(), |it| format!("(?<{}{}>", it.1, named.len()));
        rest = &rest[opening.map_or(1, |it| it.0.len())..];
    }
    named + rest
}

fn is_negative(group: &Capture) -> bool {
    group.name.as_ref().is_some_and(|it| it.starts_with("not_"))
}

fn is_ahead(group: &Capture) -> bool {
    group.name.as_ref().is_some_and(|it| it.contains("ahead"))
}

fn last_read_first<T>(parts: impl DoubleEndedIterator<Item = T>, out: &Automaton) -> Vec<T> {
    if out.is_backward {
        parts.collect()
    } else {
        parts.rev().collect()
    }
}

fn symbol_of(symbol_starts: &[u32], code_point: u32) -> usize {
    symbol_starts.partition_point(|start| *start <= code_point) - 1
}

/// Adds searches for literals without which `pattern` cannot match anywhere in a text.
fn add_required(pattern: &Hir, required: &mut Vec<Prefilter>) {
    let parts = match pattern.kind() {
        HirKind::Concat(parts) => &parts[..],
        _ => std::slice::from_ref(pattern),
    };
    for part in parts {
        if let HirKind::Capture(group) = part.kind()
            && group.name.is_some()
            && !is_negative(group)
            && required.len() < REQUIRED_MAX
        {
            add_required(&group.sub, required);
        }
    }
    if required.len() == REQUIRED_MAX {
        return;
    }
    let consumed = parts.iter().map(without_assertions);
    let consumed = Vec::from_iter(consumed.filter(|it| *it.kind() != HirKind::Empty));
    required.extend(
        (0..consumed.len().min(REQUIRED_STARTS_MAX)).find_map(|start| {
            let rest = Hir::concat(consumed[start..].to_vec());
            Prefilter::from_hir_prefix(MatchKind::LeftmostFirst, &rest).filter(Prefilter::is_fast)
        }),
    );
}

/// A pattern that matches at least the text that `pattern` consumes.
fn without_assertions(pattern: &Hir) -> Hir {
    let all = |parts: &[Hir]| parts.iter().map(without_assertions).collect();
    match pattern.kind() {
        HirKind::Capture(group) if group.name.is_none() => without_assertions(&group.sub),
        HirKind::Capture(_) | HirKind::Look(_) => Hir::empty(),
        HirKind::Concat(parts) => Hir::concat(all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        HirKind::Repetition(repetition) => {
            Hir::repetition(repetition.with(without_assertions(&repetition.sub)))
        }
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) => pattern.clone(),
    }
}
