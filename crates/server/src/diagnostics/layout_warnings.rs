//! Warnings about the cluster's layout, derived from the membership alone.

use std::collections::BTreeSet;

use node::{MemberContext, NodeId, NodeStatus, Tags, VOTERS_MAX};

/// The tag that identifies a failure domain.
const REGION: &str = "region";

/// Returns one warning for each weakness of the cluster's layout.
pub(crate) fn of(status: &NodeStatus) -> Vec<String> {
    let members = status.members().map(|(id, member)| (id, member.tags));
    let members: Vec<(NodeId, Tags)> = members.collect();
    let mut warnings = critical_regions(status, &members);
    for (name, counts) in status.write_concern_modes().iter() {
        let data_members = members.iter().filter(|(id, _)| !status.is_witness(*id));
        if !counts.is_met_by(data_members.map(|(_, tags)| tags)) {
            warnings.push(format!(
                "write concern mode {name} ({counts}) cannot be met by the members' tags"
            ));
        }
        let defines = |(_, it): &(_, MemberContext)| it.write_concern_modes.get(name).is_some();
        let definers: Vec<_> = status.members().filter(defines).collect();
        if let [(NodeId(id), _)] = definers[..]
            && members.len() > 1
        {
            warnings.push(format!(
                "write concern mode {name} is defined only by member {id} and would disappear with \
                 it; set --write-concern-mode on every member"
            ));
        }
    }
    if status.membership.voters.len() >= VOTERS_MAX {
        let learners = members.iter().map(|(id, _)| *id);
        let waits = |id: &NodeId| status.membership.is_learner(*id) && !status.is_non_voting(*id);
        warnings.extend(learners.filter(waits).map(|NodeId(id)| {
            format!(
                "member {id} serves no reads and cannot be promoted while there are {VOTERS_MAX} \
                 voters; remove a voter, or run `cstore member demote {id}`"
            )
        }));
    }
    warnings
}

/// Warns about each region whose loss would also lose the quorum. A cluster that lies within a
/// single region is not expected to survive the loss of that region, and gets no warning.
fn critical_regions(status: &NodeStatus, members: &[(NodeId, Tags)]) -> Vec<String> {
    let regions = members.iter().filter_map(|(_, tags)| tags.get(REGION));
    let regions: BTreeSet<&str> = regions.collect();
    if regions.len() < 2 {
        return Vec::new();
    }
    let voters = &status.membership.voters;
    let warning = |region: &str| {
        let inside = members
            .iter()
            .filter(|(id, tags)| voters.contains(id) && tags.get(REGION) == Some(region));
        let (lost, all) = (inside.count(), voters.len());
        (all - lost <= all / 2).then(|| {
            format!("losing region {region} would lose the quorum: it has {lost} of {all} voters")
        })
    };
    regions.into_iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use node::{Member, RoleName};

    use super::*;

    /// The warnings for a cluster with one member for each entry of `regions`. The first `voters`
    /// members are voters.
    fn warnings(regions: &[&str], voters: u64, change: fn(&mut MemberContext)) -> Vec<String> {
        let mut status = crate::mongo_wire::tests::status(RoleName::Leader, 1, true);
        for (id, region) in (1..).map(NodeId).zip(regions) {
            let mut context = MemberContext::default();
            context
                .tags
                .add(&format!("region={region}"))
                .expect("valid");
            change(&mut context);
            let member = Member::new(context.encode());
            status.membership.members.insert(id, member);
        }
        status.membership.voters = (1..=voters).map(NodeId).collect();
        of(&status)
    }

    #[test]
    fn a_region_with_half_of_the_voters_is_critical() {
        let count = |regions: &[&str], voters| warnings(regions, voters, |_| {}).len();
        assert_eq!(count(&["eu", "us", "ap"], 3), 0);
        assert_eq!(count(&["eu", "eu", "us", "us", "ap"], 5), 0);
        assert_eq!(count(&["eu", "eu", "eu"], 3), 0);
        assert_eq!(count(&["eu", "eu", "us", "us"], 4), 2);
        assert_eq!(
            warnings(&["eu", "eu", "us", "us", "ap"], 3, |_| {}),
            ["losing region eu would lose the quorum: it has 2 of 3 voters"]
        );
    }

    #[test]
    fn an_unsatisfiable_mode_and_a_learner_beyond_the_voter_limit_are_reported() {
        let three = |it: &mut MemberContext| {
            it.write_concern_modes.add("all=region:3").expect("valid");
        };
        assert_eq!(
            warnings(&["eu"; 3], 3, three),
            ["write concern mode all (region:3) cannot be met by the members' tags"]
        );
        assert!(warnings(&["eu"; 8], 7, |_| {})[0].ends_with("`cstore member demote 8`"));
        assert!(warnings(&["eu"; 8], 7, |it| it.non_voting = true).is_empty());
    }
}
