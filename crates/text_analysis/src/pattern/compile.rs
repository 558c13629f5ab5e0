//! Compiles a regular expression to the instructions of a backtracking machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use fancy_regex::{Assertion, Expr, LookAround};
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

pub(super) const SOURCE_BYTES_MAX: usize = 4096;
/// Bounds the nodes of a pattern after its repetitions are expanded, plus the ranges of its classes.
const SIZE_MAX: usize = 1 << 14;

/// A pattern or replacement that cannot be used. The message continues the name of its option.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    /// The parser's reason.
    #[error("is not a valid regular expression: {0}")]
    Syntax(String),
    /// The construct.
    #[error("uses {0}, which is not supported")]
    Unsupported(&'static str),
    /// The text or the compiled pattern exceeds a limit.
    #[error(
        "is too large: the limits are {SOURCE_BYTES_MAX} bytes, and {SIZE_MAX} elements after repetitions are expanded"
    )]
    TooLarge,
    /// A reference to a group is invalid.
    #[error("must refer to groups by a number that the pattern has")]
    UnknownGroup,
}

/// A compiled regular expression.
#[derive(Debug)]
pub struct Pattern {
    pub(super) program: Vec<Instruction>,
    /// The number of saved offsets: two for each group, then one for each loop.
    pub(super) slots: usize,
    groups: usize,
}

#[derive(Debug)]
pub(super) enum Instruction {
    /// Consumes the next character, or in a look-behind the previous one.
    Char {
        class: Arc<ClassUnicode>,
        is_backward: bool,
    },
    Assert(Assertion),
    /// Continues at the first address, and on failure at the second.
    Split(usize, usize),
    Jump(usize),
    Save(usize),
    /// Jumps to `start`, unless nothing was consumed since `slot` was saved.
    Loop {
        slot: usize,
        start: usize,
    },
    BackReference {
        group: usize,
        ignores_case: bool,
    },
    /// Runs the instructions up to their `Accept` without later backtracking into them.
    Atomic {
        end: usize,
        consumes: bool,
        is_negated: bool,
    },
    Accept,
}

struct Compiler {
    pattern: Pattern,
    classes: BTreeMap<(String, bool), Arc<ClassUnicode>>,
    /// The number of each group, by the address of its node.
    group_numbers: BTreeMap<*const Expr, usize>,
    size: usize,
}

type Result<T> = std::result::Result<T, PatternError>;

impl Pattern {
    /// Compiles a pattern.
    pub fn new(source: &str) -> Result<Pattern> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(PatternError::TooLarge);
        }
        let tree = Expr::parse_tree(&from_java(source)?).map_err(syntax)?;
        let mut group_numbers = BTreeMap::new();
        number_groups(&tree.expr, &mut group_numbers);
        let groups = group_numbers.len();
        let pattern = Pattern {
            program: Vec::new(),
            slots: 2 * (groups + 1),
            groups,
        };
        let mut compiler = Compiler {
            pattern,
            classes: BTreeMap::new(),
            group_numbers,
            size: 0,
        };
        compiler.node(&tree.expr, false)?;
        compiler.add(Instruction::Accept);
        Ok(compiler.pattern)
    }

    /// The number of capture groups, not counting the whole match.
    pub fn groups(&self) -> usize {
        self.groups
    }
}

impl Compiler {
    fn node(&mut self, node: &Expr, is_backward: bool) -> Result<()> {
        self.grow(1)?;
        match node {
            Expr::Empty => {}
            Expr::Any { newline: true, .. } => self.class("(?s).", false, is_backward)?,
            Expr::Any { .. } => self.class("[^\n\r\u{85}\u{2028}\u{2029}]", false, is_backward)?,
            Expr::Delegate { inner, casei } => self.class(inner, *casei, is_backward)?,
            Expr::Literal { val, casei } => {
                for c in in_order(val.chars(), is_backward) {
                    self.class(&c.escape_unicode().to_string(), *casei, is_backward)?;
                }
            }
            Expr::Assertion(assertion) => self.add(Instruction::Assert(*assertion)),
            Expr::Concat(children) => {
                for child in in_order(children.iter(), is_backward) {
                    self.node(child, is_backward)?;
                }
            }
            Expr::Alt(children) => self.alternatives(children, is_backward)?,
            Expr::Group(child) => {
                let slot = 2 * self.group_numbers[&std::ptr::from_ref(node)];
                self.add(Instruction::Save(slot + usize::from(is_backward)));
                self.node(child, is_backward)?;
                self.add(Instruction::Save(slot + usize::from(!is_backward)));
            }
            Expr::Repeat {
                child,
                lo,
                hi,
                greedy,
            } => self.repeat(child, *lo, *hi, *greedy, is_backward)?,
            Expr::AtomicGroup(child) => self.atomic(child, true, false, is_backward)?,
            Expr::LookAround(child, kind) => {
                let is_negated =
                    matches!(kind, LookAround::LookAheadNeg | LookAround::LookBehindNeg);
                let is_backward =
                    matches!(kind, LookAround::LookBehind | LookAround::LookBehindNeg);
                self.atomic(child, false, is_negated, is_backward)?;
            }
            Expr::Backref { .. } if is_backward => {
                return Err(PatternError::Unsupported(
                    "a back-reference in a look-behind",
                ));
            }
            Expr::Backref { group, .. } if *group > self.pattern.groups => {
                return Err(PatternError::UnknownGroup);
            }
            Expr::Backref { group, casei } => self.add(Instruction::BackReference {
                group: *group,
                ignores_case: *casei,
            }),
            Expr::ContinueFromPreviousMatchEnd => return Err(PatternError::Unsupported(r"\G")),
            _ => return Err(PatternError::Unsupported("syntax that Java lacks")),
        }
        Ok(())
    }

    fn alternatives(&mut self, children: &[Expr], is_backward: bool) -> Result<()> {
        let (last, others) = children.split_last().expect("there are alternatives");
        let mut jumps = Vec::new();
        for child in others {
            let split = self.placeholder();
            self.node(child, is_backward)?;
            jumps.push(self.placeholder());
            self.pattern.program[split] = Instruction::Split(split + 1, self.next_address());
        }
        self.node(last, is_backward)?;
        for jump in jumps {
            self.pattern.program[jump] = Instruction::Jump(self.next_address());
        }
        Ok(())
    }

    fn repeat(
        &mut self,
        child: &Expr,
        min: usize,
        max: usize,
        is_greedy: bool,
        is_backward: bool,
    ) -> Result<()> {
        (0..min).try_for_each(|_| self.node(child, is_backward))?;
        let mut splits = Vec::new();
        if max == usize::MAX {
            let (start, slot) = (self.placeholder(), self.pattern.slots);
            self.pattern.slots += 1;
            splits.push(start);
            self.add(Instruction::Save(slot));
            self.node(child, is_backward)?;
            self.add(Instruction::Loop { slot, start });
        } else {
            for _ in min..max {
                splits.push(self.placeholder());
                self.node(child, is_backward)?;
            }
        }
        let end = self.next_address();
        for split in splits {
            self.pattern.program[split] = if is_greedy {
                Instruction::Split(split + 1, end)
            } else {
                Instruction::Split(end, split + 1)
            };
        }
        Ok(())
    }

    fn atomic(
        &mut self,
        child: &Expr,
        consumes: bool,
        is_negated: bool,
        is_backward: bool,
    ) -> Result<()> {
        let start = self.placeholder();
        self.node(child, is_backward)?;
        self.add(Instruction::Accept);
        self.pattern.program[start] = Instruction::Atomic {
            end: self.next_address(),
            consumes,
            is_negated,
        };
        Ok(())
    }

    fn class(&mut self, source: &str, ignores_case: bool, is_backward: bool) -> Result<()> {
        let key = (source.to_owned(), ignores_case);
        if !self.classes.contains_key(&key) {
            let class = parse_class(source, ignores_case)?;
            self.grow(class.ranges().len())?;
            self.classes.insert(key.clone(), Arc::new(class));
        }
        self.add(Instruction::Char {
            class: self.classes[&key].clone(),
            is_backward,
        });
        Ok(())
    }

    fn grow(&mut self, size: usize) -> Result<()> {
        self.size += size;
        (self.size <= SIZE_MAX)
            .then_some(())
            .ok_or(PatternError::TooLarge)
    }

    fn add(&mut self, instruction: Instruction) {
        self.pattern.program.push(instruction);
    }

    /// Reserves the address of an instruction whose target is not known yet.
    fn placeholder(&mut self) -> usize {
        self.add(Instruction::Accept);
        self.next_address() - 1
    }

    fn next_address(&self) -> usize {
        self.pattern.program.len()
    }
}

fn syntax(error: impl ToString) -> PatternError {
    PatternError::Syntax(error.to_string())
}

fn in_order<T>(items: impl DoubleEndedIterator<Item = T>, is_backward: bool) -> Vec<T> {
    if is_backward {
        items.rev().collect()
    } else {
        items.collect()
    }
}

fn number_groups(node: &Expr, numbers: &mut BTreeMap<*const Expr, usize>) {
    if let Expr::Group(_) = node {
        numbers.insert(node, numbers.len() + 1);
    }
    node.children_iter()
        .for_each(|child| number_groups(child, numbers));
}

fn parse_class(source: &str, ignores_case: bool) -> Result<ClassUnicode> {
    let single = |c| ClassUnicodeRange::new(c, c);
    let mut class = match regex_syntax::parse(source).map_err(syntax)?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => class,
        HirKind::Literal(literal) => {
            ClassUnicode::new(String::from_utf8_lossy(&literal.0).chars().map(single))
        }
        _ => ClassUnicode::empty(),
    };
    if ignores_case {
        // Java ignores the case of ASCII letters only.
        let has = |c: u8| {
            class
                .iter()
                .any(|it| (it.start()..=it.end()).contains(&char::from(c)))
        };
        let unpaired = (b'a'..=b'z')
            .map(|c| [c, c.to_ascii_uppercase()])
            .filter(|[lower, upper]| has(*lower) != has(*upper));
        let unpaired = ClassUnicode::new(unpaired.flatten().map(|c| single(c.into())));
        if source.starts_with("[^") {
            class.difference(&unpaired);
        } else {
            class.union(&unpaired);
        }
    }
    Ok(class)
}

/// Rewrites the escapes that mean something else to the parser. Java's classes are ASCII.
fn from_java(mut source: &str) -> Result<String> {
    const POSIX: &str = "Lower Upper Alpha Digit Alnum Punct Graph Print Blank Cntrl XDigit Space";
    let mut out = String::new();
    loop {
        let (plain, escape) = source.split_at(source.find('\\').unwrap_or(source.len()));
        let mut flags = plain
            .split("(?")
            .skip(1)
            .flat_map(|it| it.chars().take_while(char::is_ascii_alphabetic));
        if flags.any(|flag| matches!(flag, 'u' | 'U')) {
            return Err(PatternError::Unsupported("the flag u or U"));
        }
        out.push_str(plain);
        let Some(c) = escape.chars().nth(1) else {
            return Ok(out + escape);
        };
        source = &escape[1 + c.len_utf8()..];
        let class = |items: &str| format!("[{}{items}]", if c.is_uppercase() { "^" } else { "" });
        let posix = source.strip_prefix('{').and_then(|it| it.split_once('}'));
        let posix = posix.filter(|(name, _)| POSIX.split(' ').any(|it| it == *name));
        out += &match (c, posix) {
            ('d' | 'D', _) => class("0-9"),
            ('w' | 'W', _) => class("0-9A-Za-z_"),
            ('s' | 'S', _) => class(r"\t-\r\x20"),
            ('h' | 'H', _) => class(r"\t\p{Zs}"),
            ('v' | 'V', _) => class(r"\n-\r\u0085\u2028\u2029"),
            ('R', _) => r"(?:\r\n|[\n-\r\u0085\u2028\u2029])".to_owned(),
            ('<' | '>', _) => c.to_string(),
            ('p' | 'P', Some((name, rest))) => {
                source = rest;
                class(&format!("[:{}:]", name.to_ascii_lowercase()))
            }
            ('Q', _) => {
                let (quoted, rest) = source.split_once(r"\E").unwrap_or((source, ""));
                source = rest;
                regex_syntax::escape(quoted)
            }
            _ => format!("\\{c}"),
        };
    }
}
