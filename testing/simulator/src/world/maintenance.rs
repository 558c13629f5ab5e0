//! Maintenance mode, requested as `replSetMaintenance` does.

use super::World;

impl World {
    /// Takes a member out of service, or returns it. A leader refuses to enter the mode.
    pub fn toggle_maintenance(&mut self, at: usize) {
        let Some((database, _)) = &self.hosts[at].database else {
            return;
        };
        let since = &mut self.machines[at].maintenance_since;
        let enters = since.is_none();
        let outcome = database
            .topology()
            .request_maintenance(database.node(), enters);
        assert!(
            enters || outcome.is_ok(),
            "a member can always leave maintenance mode"
        );
        *since = (enters && outcome.is_ok()).then_some(self.now);
        self.trace.say(self.now, || {
            format!("machine {at}: maintenance {enters}: {outcome:?}")
        });
        self.poke(at);
    }

    /// Returns the first `count` machines that are not switched off to service.
    pub fn end_maintenance(&mut self, count: usize) {
        let on = (0..self.machines.len()).filter(|at| !self.hosts[*at].off);
        for at in on.take(count).collect::<Vec<_>>() {
            if self.machines[at].maintenance_since.is_some() {
                self.toggle_maintenance(at);
            }
        }
    }
}
