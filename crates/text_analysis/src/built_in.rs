//! The `lucene.*` analyzers. Their chains turn each word into at most one term, so they need
//! neither a budget nor state between tokens.

use std::ops::{ControlFlow, Range};
use std::sync::OnceLock;

use crate::budget::Budget;
use crate::chars::push_lowercase;
use crate::filter::Edit::{self, Elision, EnglishPossessive, Lowercase, Rewrite};
use crate::folding::{digits, width};
use crate::stem::{Stemmer, arabic_script, brazilian, european, greek, indic, indonesian, romance};
use crate::token::{Sink, TERM_BYTES_MAX, Token};
use crate::tokenizer::{Tokenizer, WORD_LENGTH_DEFAULT, standard};
use crate::words::WordSet;

#[derive(Debug)]
pub(crate) struct BuiltIn {
    pub name: String,
    pub tokenizer: Tokenizer,
    edits: Vec<Edit>,
}

macro_rules! stop {
    ($language:literal) => {
        Edit::Stop(WordSet::of(include_str!(concat!(
            "../data/stop_words/",
            $language,
            ".txt"
        ))))
    };
}

/// Looks up a chain by name. Each is built when it is first used.
macro_rules! chains {
    ($wanted:expr; $($name:pat => $tokenizer:expr, $edits:expr;)*) => {
        match $wanted {
            $($name => {
                static CHAIN: OnceLock<BuiltIn> = OnceLock::new();
                Some(CHAIN.get_or_init(|| BuiltIn {
                    name: $wanted.to_owned(),
                    tokenizer: $tokenizer,
                    edits: $edits.into(),
                }))
            })*
            _ => None,
        }
    };
}

impl BuiltIn {
    pub fn named(name: &str) -> Option<&'static BuiltIn> {
        const WORDS: Tokenizer = Tokenizer::Standard(WORD_LENGTH_DEFAULT);
        let snowball = || Edit::Stem(Stemmer::snowball(name).expect("Snowball has the language"));
        let elision = |articles: &str| Elision(WordSet::new(articles.split(' '), true));
        chains! { name;
            "standard" => WORDS, [Lowercase];
            "simple" => Tokenizer::Letters, [Lowercase];
            "whitespace" => Tokenizer::Whitespace(WORD_LENGTH_DEFAULT), [];
            "keyword" => Tokenizer::Keyword, [];
            "arabic" => WORDS, [
                Lowercase, Rewrite(digits), stop!("arabic"),
                Rewrite(arabic_script::normalize_arabic), Rewrite(arabic_script::arabic),
            ];
            "armenian" => WORDS, [Lowercase, stop!("armenian"), snowball()];
            "basque" => WORDS, [Lowercase, stop!("basque"), snowball()];
            "bengali" => WORDS, [
                Lowercase, Rewrite(digits), Rewrite(indic::normalize_bengali), stop!("bengali"),
                Rewrite(indic::bengali),
            ];
            "brazilian" => WORDS, [Lowercase, stop!("brazilian"), Rewrite(brazilian::stem)];
            "bulgarian" => WORDS, [Lowercase, stop!("bulgarian"), Rewrite(european::bulgarian)];
            "catalan" => WORDS, [Lowercase, elision("d l m n s t"), stop!("catalan"), snowball()];
            "chinese" | "cjk" => Tokenizer::Bigrams, [Lowercase, Rewrite(width), stop!("cjk")];
            "czech" => WORDS, [Lowercase, stop!("czech"), Rewrite(european::czech)];
            "danish" => WORDS, [Lowercase, stop!("danish"), snowball()];
            "dutch" => WORDS, [Lowercase, stop!("dutch"), Rewrite(european::dutch)];
            "english" => WORDS, [
                Lowercase, EnglishPossessive, stop!("english"), Edit::Stem(Stemmer::PORTER),
            ];
            "finnish" => WORDS, [Lowercase, stop!("finnish"), snowball()];
            "french" => WORDS, [
                Lowercase, elision("l m t qu n s j d c jusqu quoiqu lorsqu puisqu"),
                stop!("french"), Rewrite(romance::french),
            ];
            "galician" => WORDS, [Lowercase, stop!("galician"), Rewrite(romance::galician)];
            "german" => WORDS, [Lowercase, stop!("german"), Rewrite(european::german)];
            "greek" => WORDS, [Rewrite(greek::lowercase), stop!("greek"), Rewrite(greek::stem)];
            "hindi" => WORDS, [
                Lowercase, Rewrite(digits), Rewrite(indic::normalize_hindi), stop!("hindi"),
                Rewrite(indic::hindi),
            ];
            "hungarian" => WORDS, [Lowercase, stop!("hungarian"), snowball()];
            "indonesian" => WORDS, [Lowercase, stop!("indonesian"), Rewrite(indonesian::stem)];
            "irish" => WORDS, [
                Edit::Stop(WordSet::of("h n t H N T")), elision("d m b"),
                Rewrite(european::lowercase_irish), stop!("irish"), snowball(),
            ];
            "italian" => WORDS, [
                Lowercase,
                elision("c l all dall dell nell sull coll pell gl agl dagl degl negl sugl un m t s v d"),
                stop!("italian"), Rewrite(romance::italian),
            ];
            "latvian" => WORDS, [Lowercase, stop!("latvian"), Rewrite(european::latvian)];
            "lithuanian" => WORDS, [Lowercase, stop!("lithuanian"), snowball()];
            "norwegian" => WORDS, [Lowercase, stop!("norwegian"), snowball()];
            "persian" => Tokenizer::Persian, [
                Lowercase, Rewrite(digits), Rewrite(arabic_script::normalize_persian),
                stop!("persian"),
            ];
            "portuguese" => WORDS, [Lowercase, stop!("portuguese"), Rewrite(romance::portuguese)];
            "romanian" => WORDS, [Lowercase, stop!("romanian"), snowball()];
            "russian" => WORDS, [Lowercase, stop!("russian"), snowball()];
            "sorani" => WORDS, [
                Lowercase, Rewrite(arabic_script::normalize_sorani), Rewrite(digits),
                Edit::Length(1..=usize::MAX), stop!("sorani"), Rewrite(arabic_script::sorani),
            ];
            "spanish" => WORDS, [Lowercase, stop!("spanish"), Rewrite(romance::spanish)];
            "swedish" => WORDS, [Lowercase, stop!("swedish"), snowball()];
            "thai" => Tokenizer::Thai, [Lowercase, Rewrite(digits), stop!("thai")];
            "turkish" => WORDS, [Rewrite(european::normalize_turkish), stop!("turkish"), snowball()];
        }
    }

    pub fn lowercases(&self) -> bool {
        !self.edits.is_empty()
    }

    #[inline]
    pub fn analyze(&self, text: &str, sink: Sink<'_>) -> ControlFlow<()> {
        match &self.tokenizer {
            Tokenizer::Keyword if text.len() <= TERM_BYTES_MAX => sink(Token {
                term: text,
                position: 0,
                source: 0..text.len(),
            }),
            _ => self.analyze_words(text, sink),
        }
    }

    fn analyze_words(&self, text: &str, sink: Sink<'_>) -> ControlFlow<()> {
        let (lowercases, edits) = match &self.edits[..] {
            [Lowercase, rest @ ..] => (true, rest),
            all => (false, all),
        };
        let mut run = Run {
            text,
            edits,
            sink,
            term: String::new(),
            position: 0,
        };
        match &self.tokenizer {
            Tokenizer::Standard(length_max) => standard::split(
                text,
                *length_max,
                #[inline(always)]
                |word, is_lowercase| run.emit(word, lowercases && !is_lowercase),
            ),
            other => other.split(
                text,
                &Budget::default(),
                #[inline(always)]
                |word: Range<usize>| {
                    let needs_lowercase = lowercases
                        && !text.as_bytes()[word.clone()]
                            .iter()
                            .all(u8::is_ascii_lowercase);
                    run.emit(word, needs_lowercase)
                },
            ),
        }
    }
}

/// The analysis of one text.
struct Run<'a> {
    text: &'a str,
    edits: &'a [Edit],
    sink: Sink<'a>,
    term: String,
    position: u32,
}

impl Run<'_> {
    /// A word that needs no change is not copied.
    #[inline(always)]
    fn emit(&mut self, source: Range<usize>, needs_lowercase: bool) -> ControlFlow<()> {
        let position = self.position;
        self.position += 1;
        let mut term = &self.text[source.clone()];
        if needs_lowercase || !self.edits.is_empty() {
            if !self.edit(term, needs_lowercase) {
                return ControlFlow::Continue(());
            }
            term = &self.term;
        }
        (self.sink)(Token {
            term,
            position,
            source,
        })
    }

    /// Returns whether `word` yields a term.
    #[inline(never)]
    fn edit(&mut self, word: &str, needs_lowercase: bool) -> bool {
        self.term.clear();
        self.term.reserve(64);
        if needs_lowercase {
            push_lowercase(word, &mut self.term);
        } else {
            self.term.push_str(word);
        }
        self.edits.iter().all(|edit| edit.apply(&mut self.term))
    }
}
