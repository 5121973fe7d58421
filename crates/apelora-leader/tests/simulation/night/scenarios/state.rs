//! Reads the state of the simulated site for a scenario's conditions.

use std::time::Duration;

use apelora_nights::SiteState;

use super::stage::Stage;
use crate::night::site::ms;

impl SiteState for Stage {
    fn has_power(&self, server: &str) -> bool {
        self.night.site.servers[self.server(server)].powered
    }

    fn times_switched_off(&self, server: &str) -> usize {
        self.night.site.servers[self.server(server)].times_switched_off
    }

    fn was_sent_power_off(&self, server: &str) -> bool {
        let (site, n) = (&self.night.site, self.server(server));
        site.servers[site.wired_to.get(&n).copied().unwrap_or(n)].power_off_requests > 0
    }

    fn listed_as(&self, server: &str) -> Option<String> {
        let (site, now) = (&self.night.site, self.night.now);
        site.is_readable(now).then(|| site.status(self.server(server), now).as_str().to_owned())
    }

    fn instances(&self) -> Vec<String> {
        self.night.guests.all.iter().map(|guest| guest.id.name.to_string()).collect()
    }

    fn running_on(&self, instance: &str) -> Vec<String> {
        let all = &self.night.guests.all;
        let Some(g) = all.iter().position(|guest| *guest.id.name == *instance) else { return Vec::new() };
        let hosts = all[g].runs_on.iter().filter(|n| self.night.acts(g, **n));
        hosts.map(|n| self.night.site.servers[*n].name.to_string()).collect()
    }

    fn starts(&self) -> Vec<(String, Duration)> {
        let guests = &self.night.guests;
        guests.starts.iter().map(|(g, at)| (guests.all[*g].id.name.to_string(), ms(*at))).collect()
    }
}
