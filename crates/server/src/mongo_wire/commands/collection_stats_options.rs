//! The options of the stage `$collStats`.

use bson::raw::{RawBsonRef, RawDocument};
use database::values;
use document::number::Numeric;
use query_language::coercion;

use crate::failure::{Code, Failure};
use crate::request::unknown_field;

const SECTIONS: &[&str] = &["latencyStats", "storageStats", "count", "queryExecStats"];

/// The sections to report.
#[derive(Default)]
pub(super) struct Sections {
    /// `Some` if `latencyStats` is requested; true if it includes histograms.
    pub latencies: Option<bool>,
    /// `Some` if `storageStats` is requested, with the `scale` by which its sizes are divided.
    pub storage: Option<u64>,
    pub count: bool,
    /// Whether `queryExecStats` is requested.
    pub scans: bool,
}

impl Sections {
    pub(super) fn parse(options: RawBsonRef<'_>) -> Result<Sections, Failure> {
        let options = values::document("$collStats", options)
            .map_err(|error| Failure::new(Code::Location(5_447_000), error.message))?;
        let mut sections = Sections::default();
        for element in values::given(options, SECTIONS) {
            let (name, value) = element?;
            let options = || values::document(name, value);
            match name {
                "latencyStats" => sections.latencies = Some(histograms(options()?)?),
                "storageStats" => sections.storage = Some(scale(options()?)?),
                "count" | "queryExecStats" if !options()?.is_empty() => {
                    let message = format!("'$collStats.{name}' must be an empty object");
                    return Err(Failure::new(Code::Location(31170), message));
                }
                "count" => sections.count = true,
                "queryExecStats" => sections.scans = true,
                other => return Err(unknown_field("$collStats", other)),
            }
        }
        Ok(sections)
    }

    /// Whether a requested section needs an existing collection. `latencyStats` does not, because
    /// latencies are also recorded for views and for collections that do not exist.
    pub(super) fn need_collection(&self) -> bool {
        self.storage.is_some() || self.count || self.scans
    }
}

fn histograms(options: &RawDocument) -> Result<bool, Failure> {
    let mut histograms = false;
    for element in options {
        let (name, value) = element?;
        match name.as_str() {
            "histograms" => histograms = values::strict_boolean("histograms", value)?,
            other => return Err(unknown_field("$collStats.latencyStats", other)),
        }
    }
    Ok(histograms)
}

fn scale(options: &RawDocument) -> Result<u64, Failure> {
    let Some(value) = options
        .get("scale")?
        .filter(|value| !values::is_absent(*value))
    else {
        return Ok(1);
    };
    let number = Numeric::of(value)
        .ok_or_else(|| Failure::type_mismatch("BSON field 'scale' must be a number"))?;
    match coercion::to_integer(number).min(i32::MAX.into()) {
        scale @ 1.. => Ok(scale.unsigned_abs()),
        scale => Err(Failure::new(
            Code::BadValue,
            format!("BSON field 'scale' value must be >= 1, actual value '{scale}'"),
        )),
    }
}
