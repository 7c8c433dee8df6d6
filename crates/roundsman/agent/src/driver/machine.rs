//! Informs the node about its machine: the wall clock, the subnets and the settings under `node`.

use base::Duration;
use health::Input;

use super::Driver;

/// How often the periodic tasks run, which include telling the node the wall-clock time.
const PERIODIC_TASKS_EVERY: Duration = Duration::from_secs(1);
/// How often the interfaces are read. A machine can move to another network.
const SUBNETS_EVERY: Duration = Duration::from_secs(10);

impl Driver {
    /// Applies the keys of `node` that a reload can change.
    pub(super) fn apply_node_settings(&mut self) {
        let settings = self.handle.settings_owned();
        self.probe_state.allow_programs(settings.runs_programs);
        self.probe_state.set_daemons(&settings.daemons);
        self.read_subnets();
        self.feed(Input::Uplink(settings.uplink.clone()));
    }

    /// Tells the node the wall-clock time, and refreshes the maintenance windows and the subnets if
    /// they are due. As the last of the periodic tasks, this also schedules their next run.
    pub(super) fn update_wall_clock(&mut self) {
        let wall = self.handle.clock().wall();
        self.next_periodic_tasks_at = self.handle.clock().now() + PERIODIC_TASKS_EVERY;
        self.feed(Input::WallClock(wall));
        self.refresh_windows_if_due();
        if self.handle.clock().now() >= self.next_subnets_at {
            self.read_subnets();
        }
    }

    fn read_subnets(&mut self) {
        self.next_subnets_at = self.handle.clock().now() + SUBNETS_EVERY;
        let subnets = net::subnets::of_this_machine();
        // A machine whose link is down may have lost its addresses, but its targets have not moved.
        if !subnets.is_empty() {
            self.feed(Input::Subnets(subnets));
        }
    }
}
