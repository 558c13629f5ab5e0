//! Doubles as text. Conversions store this text, so it must not change.

/// The format of C's `%g` for a finite double: `digits` significant digits, or by default the fewest
/// that identify the double.
pub fn general_format(double: f64, digits: Option<usize>) -> String {
    let scientific = match digits {
        Some(digits) => format!("{:.*e}", digits - 1, double),
        None => format!("{double:e}"),
    };
    let (mantissa, exponent) = scientific
        .split_once('e')
        .expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an integer");
    let stripped = |digits: &str| {
        if digits.contains('.') {
            digits
                .trim_end_matches('0')
                .trim_end_matches('.')
                .to_owned()
        } else {
            digits.to_owned()
        }
    };
    if !(-4..digits.unwrap_or(16) as i32).contains(&exponent) {
        return format!("{}e{exponent:+03}", stripped(mantissa));
    }
    match digits {
        Some(digits) => stripped(&format!(
            "{:.*}",
            (digits as i32 - 1 - exponent) as usize,
            double
        )),
        None => double.to_string(),
    }
}
