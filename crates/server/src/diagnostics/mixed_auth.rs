//! Warnings about a member without `--auth` in a cluster whose other members have it. Such a member
//! serves the whole cluster's data to any client. Earlier releases do not report the setting.

use std::collections::BTreeSet;

use node::{NodeId, Part};
use parking_lot::Mutex;
use server_messages::status::MemberStatus;

use super::Diagnostics;

/// The ids of the peers whose setting differed from this member's in their last report.
#[derive(Default)]
pub(super) struct MixedAuth(Mutex<BTreeSet<u64>>);

/// Records a peer's setting, and logs a warning when it begins to differ.
pub(super) fn note(diagnostics: &Diagnostics, peer: u64, has_auth: bool) {
    let mut differing = diagnostics.mixed_auth.0.lock();
    if has_auth == diagnostics.settings.auth {
        differing.remove(&peer);
    } else if differing.insert(peer) {
        let own = diagnostics.node.status().id.0;
        let (open, protected) = if has_auth { (own, peer) } else { (peer, own) };
        let is_witness = diagnostics.node.status().is_witness(NodeId(open));
        let sentence = warning(open, is_witness, protected);
        diagnostics.notices.warn(Part::Access, sentence);
    }
}

/// One warning for each member that lacks the `--auth` of another.
pub(crate) fn warnings<'a>(members: impl Iterator<Item = &'a MemberStatus> + Clone) -> Vec<String> {
    let Some(protected) = members.clone().find(|it| it.auth == Some(true)) else {
        return Vec::new();
    };
    let open = members.filter(|it| it.auth == Some(false));
    open.map(|it| warning(it.id, it.witness, protected.id))
        .collect()
}

fn warning(open: u64, is_witness: bool, protected: u64) -> String {
    let exposed = if is_witness {
        "the cluster's activity"
    } else {
        "all data"
    };
    format!(
        "member {open} runs without --auth, unlike member {protected}, and serves {exposed} to any \
         client that reaches it"
    )
}
