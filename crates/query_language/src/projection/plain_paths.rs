//! The fast path of a projection that only includes or excludes paths. It copies bytes and decodes
//! no names or values. Each function returns `None` at an element of a rare type, and the general
//! path then starts over.

use bson::spec::ElementType;
use document::encoded::Encoded;
use document::raw::{self, DocumentWriter};

use super::{Fields, Mode, Node};

/// Whether the fast path can apply `fields`.
pub(super) fn supports(fields: &Fields) -> bool {
    fields.iter().all(|(_, node)| match node {
        Node::Include | Node::Exclude => true,
        Node::Below(below) => supports(below),
        Node::Operator(_) => false,
    })
}

/// Writes the projected fields of the encoded `document`.
pub(super) fn write(
    mode: Mode,
    fields: &Fields,
    document: &[u8],
    out: &mut DocumentWriter,
) -> Option<()> {
    raw::each_plain(document, |name, value, element| {
        field(mode, fields.get_by_bytes(name), value, element, out)
    })
}

/// The positions of the fields that an inclusion reads, as bits; `None` if there are too many.
pub(super) fn included(fields: &Fields) -> Option<u64> {
    let mut positions = fields.iter().zip(0..);
    positions.try_fold(0, |bits, ((_, node), position)| {
        let is_read = !matches!(node, Node::Exclude);
        Some(bits | u64::from(is_read).checked_shl(position)?)
    })
}

/// Like [`write`] for an inclusion, but ends once it has found all of the [`included`] fields.
pub(super) fn write_until_found(
    fields: &Fields,
    mut missing: u64,
    document: &[u8],
    out: &mut DocumentWriter,
) -> Option<()> {
    let outcome = raw::each_plain(document, |name, value, element| {
        if let Some(position) = fields.position_of_bytes(name) {
            field(
                Mode::Inclusion,
                Some(fields.at(position)),
                value,
                element,
                out,
            )?;
            missing &= !(1 << position);
        }
        (missing != 0).then_some(())
    });
    outcome.or((missing == 0).then_some(()))
}

#[inline(always)]
fn field(
    mode: Mode,
    node: Option<&Node>,
    value: Encoded<'_>,
    element: &[u8],
    out: &mut DocumentWriter,
) -> Option<()> {
    match node {
        Some(Node::Include) => out.copy_elements(element),
        Some(Node::Below(below)) if raw::is_container(value.kind) => {
            out.copy_elements(&element[..element.len() - value.bytes.len()]);
            container(mode, below, value, out)?;
        }
        None | Some(Node::Below(_)) if mode == Mode::Exclusion => out.copy_elements(element),
        _ => {}
    }
    Some(())
}

/// Writes the value of a document or an array, whose type and name have been written.
fn container(
    mode: Mode,
    fields: &Fields,
    value: Encoded<'_>,
    out: &mut DocumentWriter,
) -> Option<()> {
    out.framed(|out| {
        if value.kind == ElementType::EmbeddedDocument {
            return write(mode, fields, value.bytes, out);
        }
        let mut positions = 0..;
        raw::each_plain(value.bytes, |_, member, _| {
            if raw::is_container(member.kind) {
                out.member_header(member.kind, positions.next()?);
                container(mode, fields, member, out)?;
            } else if mode == Mode::Exclusion {
                out.member_header(member.kind, positions.next()?);
                out.copy_elements(member.bytes);
            }
            Some(())
        })
    })
}
