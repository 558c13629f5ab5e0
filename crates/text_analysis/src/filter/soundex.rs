//! The Soundex of Randy Daitch and Gary Mokotoff (1985): six digits for each way to pronounce a
//! name.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use crate::budget::Budget;
use crate::chars::{is_space, lowercase, translate};
use crate::words::each_prefix;

const DIGITS: usize = 6;

/// The code at the start of a name, before a vowel, and elsewhere. `|` separates alternatives.
type Codes = [&'static str; 3];

const CHART: &[(&str, Codes)] = &[
    ("a e i o u", ["0", "", ""]),
    ("ai aj ay ei ej ey oi oj oy ui uj uy ue", ["0", "1", ""]),
    ("au", ["0", "7", ""]),
    ("eu", ["1", "1", ""]),
    ("ia ie io iu y", ["1", "", ""]),
    ("ą ę", ["", "", "|6"]),
    ("j", ["1|4", "|4", "|4"]),
    ("h", ["5", "5", ""]),
    ("d dt t th", ["3"; 3]),
    ("ţ ț", ["3|4"; 3]),
    (
        "cs csz cz czs drs drz ds dsh dsz dz dzh dzs s sch sh sz",
        ["4"; 3],
    ),
    (
        "tc tch trs trz ts tsch tsh tsz ttch tts ttsch ttsz ttz tz tzs",
        ["4"; 3],
    ),
    ("z zh zs zsch zsh", ["4"; 3]),
    (
        "sc schtch schtsch schtsh shch shtch shtsh stch strs strz stsch stsh",
        ["2", "4", "4"],
    ),
    ("szcs szcz zdz zdzh zhdzh", ["2", "4", "4"]),
    ("schd scht sd shd sht st szd szt zd zhd", ["2", "43", "43"]),
    ("c ch", ["4|5"; 3]),
    ("ck", ["5|45"; 3]),
    ("g k kh q", ["5"; 3]),
    ("chs ks x", ["5", "54", "54"]),
    ("m n", ["6"; 3]),
    ("mn nm", ["66"; 3]),
    ("b f fb p pf ph v w", ["7"; 3]),
    ("l", ["8"; 3]),
    ("r", ["9"; 3]),
    ("rs rz", ["4|94"; 3]),
];

static SOUNDS: LazyLock<(Vec<String>, Vec<Codes>)> = LazyLock::new(|| {
    let sounds = CHART
        .iter()
        .flat_map(|(letters, codes)| letters.split(' ').map(|it| (it.to_owned(), *codes)));
    sounds.collect::<BTreeMap<_, _>>().into_iter().unzip()
});

pub(super) fn codes(name: &str, budget: &Budget) -> ControlFlow<(), Vec<String>> {
    let mut name = lowercase(name);
    name.retain(|c| !is_space(c));
    translate(
        &mut name,
        "ßàáâãäåæçèéêëìíîïðñòóôõöøùúûýþÿćłśżź",
        "saaaaaaaceeeeiiiidnoooooouuuybyclszz",
    );
    // The digits of each pronunciation so far, and the code of its last sound.
    let mut branches = vec![(String::new(), "")];
    let (mut rest, mut previous) = (&name[..], None);
    while let Some(letter) = rest.chars().next() {
        budget.charge(16 * branches.len())?;
        let mut longest = None;
        each_prefix(&SOUNDS.0, rest, |index| longest = Some(index));
        rest = &rest[longest.map_or(letter.len_utf8(), |index| SOUNDS.0[index].len())..];
        let Some([at_start, before_vowel, elsewhere]) = longest.map(|index| SOUNDS.1[index]) else {
            continue;
        };
        let codes = match previous {
            None => at_start,
            _ if rest.starts_with(['a', 'e', 'i', 'o', 'u']) => before_vowel,
            _ => elsewhere,
        };
        // Adjacent sounds with one code count once, except for these.
        let is_distinct = matches!(
            (previous.replace(letter), letter),
            (Some('m'), 'n') | (Some('n'), 'm')
        );
        for (digits, last) in std::mem::take(&mut branches) {
            for code in codes.split('|') {
                let mut digits = digits.clone();
                if is_distinct || !last.ends_with(code) {
                    digits.push_str(code);
                    digits.truncate(DIGITS);
                }
                budget.charge(branches.len())?;
                if branches.iter().all(|it| it.0 != digits) {
                    branches.push((digits, code));
                }
            }
        }
    }
    ControlFlow::Continue(
        branches
            .iter()
            .map(|(digits, _)| format!("{digits:0<DIGITS$}"))
            .collect(),
    )
}
