//! The manifest in format 3, which is that of the `lsm-tree` crate. This format must not change.
//!
//! The manifest has seven levels. Level 6 is the last level, levels 5 to 1 hold the five oldest
//! upper runs, and level 0 all newer runs.
//!
//! ```text
//! section `tables`   levels u8, then per level: runs u8, per run: tables u32,
//!                    per table: id u64, 0, XXH3-128 of its file, version offset u64 (always 0)
//! ```

use std::io;

use super::{ListedTable, Manifest};
use crate::engine::TableFormat;
use crate::files::Fields;
use crate::lsm::list::{Run, TableList, Tier};
use crate::lsm::table::format_3::{CRATE_VERSION, VERSION};
use crate::lsm::table::sections::Sections;

const LEVELS: usize = 7;
pub(crate) const UPPER_LEVELS: usize = LEVELS - 2;
/// The maximum number of runs, because a level's run count is stored in one byte.
pub(crate) const RUNS_MAX: usize = 250;

pub(super) fn encode(list: &TableList) -> io::Result<Vec<u8>> {
    let is_expressible = list.deleted.is_empty()
        && list
            .tables()
            .all(|it| it.summary.format == TableFormat::Legacy && !it.summary.is_truncated);
    assert!(
        is_expressible,
        "the manifest is upgraded before its contents"
    );
    let (upper, last) = (list.tier(Tier::Upper), list.tier(Tier::Last));
    let leveled = &upper[upper.len().saturating_sub(UPPER_LEVELS)..];
    let mut levels: Vec<&[Run]> = vec![&list.runs[..list.runs.len() - leveled.len() - last.len()]];
    levels.resize(1 + UPPER_LEVELS - leveled.len(), &[]);
    levels.extend(leveled.chunks(1).chain([last]));
    let mut tables = vec![LEVELS as u8];
    for runs in levels {
        tables.push(u8::try_from(runs.len()).map_err(io::Error::other)?);
        for run in runs {
            tables.extend((run.tables.len() as u32).to_le_bytes());
            for table in run.tables.iter() {
                tables.extend(table.id().to_le_bytes());
                tables.push(0);
                tables.extend(table.checksum.to_le_bytes());
                tables.extend([0; 8]);
            }
        }
    }
    let contents: [(&str, &[u8]); 8] = [
        ("format_version", &[VERSION]),
        ("crate_version", CRATE_VERSION),
        ("tree_type", &[0]),
        ("level_count", &[LEVELS as u8]),
        ("filter_hash_type", &[0]),
        ("tables", &tables),
        ("blob_files", &[0; 4]),
        ("blob_gc_stats", &[0; 4]),
    ];
    let (mut out, mut sections) = (Vec::new(), Sections::default());
    for (name, bytes) in contents {
        out.extend(bytes);
        sections.push(name, out.len() as u64);
    }
    out.extend(sections.finish());
    Ok(out)
}

pub(super) fn decode(number: u64, bytes: &[u8]) -> Option<Manifest> {
    let sections = Sections::of(bytes).ok()?;
    let section = |name| {
        sections
            .find(name)
            .map(|it| &bytes[it.start as usize..it.end as usize])
    };
    if section("format_version")? != [VERSION] {
        return None;
    }
    let mut fields = Fields(section("tables")?);
    let (mut runs, mut tier) = (Vec::new(), Tier::Level0);
    for level in 0..usize::from(fields.u8()?) {
        for older in (0..fields.u8()?).rev() {
            let tables = (0..fields.u32()?).map(|_| {
                let (id, _, checksum) = (fields.u64()?, fields.u8()?, fields.u128()?);
                let summary = None;
                (fields.u64()? == 0).then_some(ListedTable {
                    id,
                    checksum,
                    summary,
                })
            });
            let tables: Vec<_> = tables.collect::<Option<_>>()?;
            // A level 0 run with several tables came from a snapshot or a compaction, not from a
            // flush, so it counts as an upper run.
            if level == LEVELS - 1 && older == 0 {
                tier = Tier::Last;
            } else if level > 0 || tables.len() > 1 {
                tier = tier.max(Tier::Upper);
            }
            runs.push((tier, tables));
        }
    }
    Some(Manifest {
        number,
        format: TableFormat::Legacy,
        next_table_id: 0,
        verification_cursor: 0,
        runs,
        deleted: Default::default(),
    })
}
