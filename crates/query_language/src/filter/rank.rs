//! The precedence of filter conditions, which decides the array element that the positional
//! operator selects.

/// The kinds of conditions, in the order in which MongoDB 8.0 was observed to evaluate them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "each is named after its operator")]
pub enum Rank {
    And,
    Or,
    /// `$elemMatch` with conditions on fields.
    ElementFields,
    /// `$elemMatch` with operators.
    ElementValue,
    Size,
    Equal,
    LessOrEqual,
    Less,
    Greater,
    GreaterOrEqual,
    Regex,
    Modulo,
    Exists,
    In,
    BitsAllSet,
    BitsAllClear,
    BitsAnySet,
    BitsAnyClear,
    Type,
    Geo,
    Not,
    Nor,
}
