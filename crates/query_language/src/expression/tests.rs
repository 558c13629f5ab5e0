//! Tests string operators against Rust's standard library.

use proptest::prelude::*;

use super::tree::Expression;
use crate::context::Context;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn substr_cp_and_index_of_cp_match_the_standard_library(
        text in "[aé€𝄞]{0,8}",
        start in 0usize..10,
        length in 0usize..10,
        sought in "[aé€𝄞]{1,2}",
    ) {
        let context = Context::none();
        let evaluate = |expression: bson::Document| {
            let raw = bson::RawDocumentBuf::try_from(&expression).expect("valid names");
            let specification = bson::raw::RawBsonRef::Document(&raw);
            let parsed = Expression::parse(specification, &context).expect("valid");
            let nothing = bson::RawDocumentBuf::new();
            let value = parsed.evaluate(&nothing).expect("no error").expect("a value");
            bson::Bson::try_from(value.into_owned()).expect("well-formed")
        };
        let part: String = text.chars().skip(start).take(length).collect();
        prop_assert_eq!(
            evaluate(bson::doc! { "$substrCP": [&text, start as i32, length as i32] }),
            bson::Bson::String(part)
        );
        let characters: Vec<char> = text.chars().collect();
        let wanted: Vec<char> = sought.chars().collect();
        let position = (start..characters.len())
            .find(|at| characters[*at..].starts_with(&wanted))
            .map_or(-1, |at| at as i32);
        prop_assert_eq!(
            evaluate(bson::doc! { "$indexOfCP": [&text, &sought, start as i32] }),
            bson::Bson::Int32(position)
        );
    }
}
