//! The lists of stop words. They decide which entries a text index has, so an index keeps the lists
//! that it was created with.
//!
//! NLTK's lists come from the `stop-words` crate. MongoDB's lists were found by indexing candidate
//! words on MongoDB 8.0. The candidates came from the lists of NLTK, Stopwords ISO and the Snowball
//! project, Snowball's vocabularies, dictionaries and misspellings. A MongoDB stop word that was
//! not among the candidates is missing here.

use std::collections::BTreeSet;

use crate::Edition;

/// Selects a set of stop word lists, one for each language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopWords {
    /// NLTK's lists. The English one includes "will", "just", "can", "now" and "won".
    Nltk,
    /// MongoDB's list for English, and NLTK's lists for the other languages.
    MongoEnglish,
    /// MongoDB's lists for all languages.
    Mongo,
}

impl StopWords {
    /// The lists of a text index that is created under the rules of `edition`.
    pub fn of_new_index(edition: Edition) -> StopWords {
        match edition {
            Edition::First | Edition::Second => StopWords::Nltk,
            Edition::Third => StopWords::MongoEnglish,
            Edition::Fourth => StopWords::Mongo,
        }
    }

    /// Whether the language with this ISO 639-1 code has MongoDB's list rather than NLTK's.
    pub(super) fn has_mongo_list(self, code: &str) -> bool {
        self == StopWords::Mongo || (self == StopWords::MongoEnglish && code == "en")
    }
}

/// MongoDB's English stop words: the 174 of 5,786 candidates that MongoDB 8.0 does not index.
const ENGLISH: &str = "\
    a about above after again against all am an and any are aren't as at be because been before \
    being below between both but by can't cannot could couldn't did didn't do does doesn't doing \
    don't down during each few for from further had hadn't has hasn't have haven't having he \
    he'd he'll he's her here here's hers herself him himself his how how's i i'd i'll i'm i've \
    if in into is isn't it it's its itself let's me more most mustn't my myself no nor not of \
    off on once only or other ought our ours ourselves out over own same shan't she she'd she'll \
    she's should shouldn't so some such than that that's the their theirs them themselves then \
    there there's these they they'd they'll they're they've this those through to too under \
    until up very was wasn't we we'd we'll we're we've were weren't what what's when when's \
    where where's which while who who's whom why why's with won't would wouldn't you you'd \
    you'll you're you've your yours yourself yourselves";

/// How MongoDB's list for a language differs from NLTK's.
struct Difference {
    code: &'static str,
    added: &'static str,
    removed: &'static str,
}

/// The differences by language. The misspellings are MongoDB's: its Russian words lack "п", "ч" and
/// "щ", its Romanian words have no diacritics, and its Turkish words have "ý" and "þ" for "ı" and
/// "ş".
const DIFFERENCES: &[Difference] = &[
    Difference {
        code: "fi",
        added: "tuota tällä",
        removed: "tallä tuotä",
    },
    Difference {
        code: "fr",
        added: "\
            a alors aucun aussi autre avant avoir bon car ceci cela cet cette ceux chaque ci comme \
            comment dedans dehors depuis deux devoir devrait devrez devriez devrions devrons \
            devront dois doit donc dos droite dès début dù elles encore faire fais fait faites \
            fois font force haut hors ici juste leurs là maintenant moins mot ni nom nommé nommée \
            nommés nouveau nouveaux où parce parole personne personnes peu peut plupart pourquoi \
            quand quel quelle quelles quels sans seulement si sien soi sous sujet tandis tellement \
            tels tous tout trop très valeur voient vois voit vont vu ça état être",
        removed: "ayante ayantes ayants c s étante étantes étants étée étées",
    },
    Difference {
        code: "de",
        added: "unse unsem unsen unses",
        removed: "anderr unsere unserem unseren unseres",
    },
    Difference {
        code: "it",
        added: "\
            adesso allora altre altri altro ancora avere dentro ecco fare fino fra giù me no però \
            pochi poco qua quasi qui quindi senza sopra sotto stare stesso te vai",
        removed: "",
    },
    Difference {
        code: "pt",
        added: "",
        removed: "estar haver ser é",
    },
    Difference {
        code: "ro",
        added: "\
            acolo acum aiurea alaturi asemenea astazi azi b bine c capat conform d degraba exact f \
            g geaba h j k l mare n niciodata p plus r s x z",
        removed: "\
            această acei acele aceşti aceştia aibă alea altcineva astea aveţi aş aţi cât câte \
            câtva câţi cînd cît cîte cîtva cîţi că căci cărei căror cărui către dacă dată dau deşi \
            doi doilea două drept după dă eram eşti fiecare fii fim fiu fiţi fără lângă lîngă mea \
            mei mele mereu meu mie mine multă mulţi mâine mîine mă nişte noastre noastră nostru \
            nouă noştri oricare oricine oricând oricât oricînd oricît oriunde patra patru pic \
            poate pot prima primul puţin puţina puţină până pînă spate sunteţi să săi său ta tale \
            tine toată totuşi toţi trei treia treilea tăi tău undeva uneia unora unu unuia vi \
            voastre voastră vostru vouă voştri vă zi zice îi îl îmi în îţi ăla ălea ăsta ăstea \
            ăştia şi ţi ţie",
    },
    Difference {
        code: "ru",
        added: "\
            вроем говорил еловек ем еред ерез жизнь заем кажется конено луше ниего од осле оти \
            отом отому оять ри ро сегодня сейас сказал сказала сказать теерь тоб тобы уть",
        removed: "\
            впрочем еще зачем конечно лучше ничего опять перед по под после потом потому почти при \
            про сейчас теперь чего чем через что чтоб чтобы чуть",
    },
    Difference {
        code: "es",
        added: "sido siendo",
        removed: "sentid sentida sentidas sentido sentidos siente sintiendo",
    },
    Difference {
        code: "tr",
        added: "\
            altmýþ altý bana bazý ben benden beni benim beþ bin bir birkez birþey birþeyi bizden \
            bizi bizim buna bunda bundan bunu bunun dahi doksan dokuz dört elli iki katrilyon \
            kimden kime kimi kýrk milyar milyon mý nasýl on ona ondan onlar onlardan onlari \
            onlarýn onu otuz sekiz seksen sen senden seni senin sizden sizi sizin trilyon yedi \
            yetmiþ yirmi yüz üç þey þeyden þeyi þeyler þu þuna þunda þundan þunu",
        removed: "aslında az bazı birşey eğer mı nasıl o şey şu",
    },
];

fn nltk_words(code: &str) -> impl Iterator<Item = &'static str> {
    // The `stop-words` crate lists Norwegian under "no", whereas MongoDB uses "nb".
    let words = stop_words::lookup(if code == "nb" { "no" } else { code });
    words.unwrap_or_default().iter().copied()
}

const FILTER_BITS: usize = 1 << 13;

/// A list of stop words behind a Bloom filter, because every word of every text is looked up.
pub(super) struct WordSet {
    words: BTreeSet<&'static str>,
    filter: Box<[u64; FILTER_BITS / 64]>,
}

impl WordSet {
    /// NLTK's list for the language with this ISO 639-1 code.
    pub fn nltk(code: &str) -> WordSet {
        WordSet::new(nltk_words(code))
    }

    /// MongoDB's list for the language with this ISO 639-1 code.
    pub fn mongo(code: &str) -> WordSet {
        if code == "en" {
            return WordSet::new(ENGLISH.split(' '));
        }
        let difference = DIFFERENCES.iter().find(|it| it.code == code);
        let (added, removed) = difference.map_or(("", ""), |it| (it.added, it.removed));
        let kept = nltk_words(code).filter(|word| !removed.split(' ').any(|it| it == *word));
        WordSet::new(kept.chain(added.split_whitespace()))
    }

    fn new(words: impl Iterator<Item = &'static str>) -> WordSet {
        let words: BTreeSet<_> = words.collect();
        let mut filter = Box::new([0; FILTER_BITS / 64]);
        for bit in words.iter().map(|word| filter_bit(word)) {
            filter[bit / 64] |= 1 << (bit % 64);
        }
        WordSet { words, filter }
    }

    pub fn contains(&self, word: &str) -> bool {
        let bit = filter_bit(word);
        self.filter[bit / 64] & (1 << (bit % 64)) != 0 && self.words.contains(word)
    }
}

fn filter_bit(word: &str) -> usize {
    let mix = |hash: usize, byte: u8| hash * 31 + usize::from(byte);
    word.bytes().take(4).fold(word.len() % 64, mix) % FILTER_BITS
}

#[cfg(test)]
mod tests {
    use md5::{Digest, Md5};

    use super::WordSet;

    /// Checks each list against the count and MD5 prefix of the sorted words that MongoDB 8.0 does
    /// not index.
    #[test]
    fn the_lists_are_those_of_mongodb() {
        for (code, count, digest) in [
            ("da", 94, "046528ae"),
            ("nl", 101, "f49a9652"),
            ("en", 174, "c6e8d1c6"),
            ("fi", 229, "46ab53b5"),
            ("fr", 246, "b150b2f1"),
            ("de", 231, "2d1a8587"),
            ("hu", 197, "d44bc022"),
            ("it", 308, "3b90baf4"),
            ("nb", 172, "66d4c233"),
            ("pt", 203, "0130cf6a"),
            ("ro", 256, "1bf99a92"),
            ("ru", 155, "19cf53cd"),
            ("es", 308, "f8bd7eb1"),
            ("sv", 114, "b4b91deb"),
            ("tr", 113, "166a614a"),
        ] {
            // Entries such as "ill." contain a delimiter, so no word equals them.
            let words = WordSet::mongo(code).words.into_iter();
            let words: Vec<_> = words.filter(|it| !it.contains(['.', '-'])).collect();
            let found = Md5::digest(words.join(" "));
            let found: String = hex::encode(&found[..4]);
            assert_eq!((words.len(), &*found), (count, digest), "{code}");
        }
    }
}
