//! A recovery waits only for as long as a rule needs.

use super::{FENCED_IN, play};
use crate::night::script::Fault;
use crate::night::server::Partition;
use crate::night::timing::Delays;

#[test]
fn the_first_start_follows_the_five_seconds_of_off() {
    play(
        |_| {},
        |it| {
            // A pass waits a second for the probe of a silent member, and the next Off is stored meanwhile.
            it.0.delays = Delays { pass: 1_000..1_100, ..Delays::LAB };
            it.fault(Fault::Partition(Partition::ClusterAndWorkers));
            it.within(FENCED_IN + 5, |it| !it.victim().powered);
            it.within(20, |it| !it.nothing_started());
            let waited = it.0.now - it.victim().off_since;
            assert!((5_000..7_000).contains(&waited), "{waited} ms");
        },
    );
}
