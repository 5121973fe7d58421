//! A simulated MAAS that switches its machines over IPMI.
//!
//! It behaves like MAAS 3.5 and later, which respond to a power-off only once the machine is off. It runs on
//! [`Server`](crate::https::Server).

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::macros::{datetime, format_description};
use tokio::time::Instant;

use crate::https::{Reply, Seen, Service, Whole};
use crate::power::Switch;

/// A recorded machine. All machines look like it, except for their identity.
const RECORDED: &str = include_str!("../../../tests/data/maas/machine-ipmi-hpe.json");

/// The time at which each simulated MAAS starts. Clients must not rely on their own clock.
const START: OffsetDateTime = datetime!(2026-02-28 23:59:00 UTC);

/// Maximum age of an OAuth header's timestamp, in seconds.
const OLDEST: i64 = 300;

/// The user of the API key, who owns all machines.
pub const USER: &str = "apelora";

/// A fault of a MAAS. There is at most one at a time.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Accepts no connections, and closes existing ones without an answer.
    Gone,
    /// Needs this time to ask a BMC for the power state.
    Slow(Duration),
    /// Reports this power state, whatever it really is: `on`, `off`, `unknown` or `error`.
    Says(String),
    /// Like [`Says`](Self::Says), but only until this time.
    SaysUntil(String, Instant),
    /// Reports off as soon as it accepts a power-off. The power goes off this much later.
    Early(Duration),
    /// Cannot reach the BMCs. Every request that needs a BMC fails with this status and message.
    Cut(u16, String),
    /// Refuses power-offs with this status and text.
    Refuses(u16, String),
    /// Refuses power-offs of machines that are off.
    RefusesWhenOff,
    /// Accepts power-offs but does not carry them out.
    Ignores,
    /// Carries out power-offs and closes the connection without an answer.
    LosesAnswer,
    /// Carries out power-offs and never answers them.
    Hangs,
    /// Reports this hardware UUID for each machine.
    Impostor(String),
    /// Always returns its first machine, regardless of which one was requested.
    Neighbour,
    /// Sends this reply to every request.
    Instead(Reply),
}

struct Machine {
    /// What MAAS has stored, with the power state of the last query.
    record: Value,
    switch: Arc<Switch>,
}

struct State {
    machines: BTreeMap<String, Machine>,
    nonces: HashSet<String>,
    delay: Duration,
    fault: Option<Fault>,
    /// Whether it has no power.
    dark: bool,
    asked: u32,
    power_offs: u32,
    queries: u32,
    comments: Vec<String>,
    headers: Vec<String>,
}

/// A simulated MAAS with one user. It uses tokio's clock, so tests may pause the time.
pub struct Maas {
    key: String,
    started: Instant,
    state: Mutex<State>,
}

impl Maas {
    /// Creates a MAAS without machines. `key` is the user's API key.
    #[must_use]
    pub fn new(key: &str) -> Self {
        let state = State {
            machines: BTreeMap::new(),
            nonces: HashSet::new(),
            delay: Duration::ZERO,
            fault: None,
            dark: false,
            asked: 0,
            power_offs: 0,
            queries: 0,
            comments: Vec::new(),
            headers: Vec::new(),
        };
        Self { key: key.to_owned(), started: Instant::now(), state: Mutex::new(state) }
    }

    /// Adds a machine with this system id, hardware UUID and power.
    pub fn add(&self, system: &str, uuid: &str, switch: Arc<Switch>) {
        let mut recorded: Value = serde_json::from_str(RECORDED).unwrap_or_default();
        let record = recorded["body"].take();
        self.lock().machines.insert(system.to_owned(), Machine { record, switch });
        for (field, value) in [
            ("system_id", json!(system)),
            ("hardware_uuid", json!(uuid)),
            ("owner", json!(USER)),
            ("status", json!(6)),
            ("status_name", json!("Deployed")),
        ] {
            self.set(system, field, value);
        }
    }

    /// Changes a field of a machine, such as `locked`. Ignores an unknown machine.
    pub fn set(&self, system: &str, field: &str, value: Value) {
        if let Some(machine) = self.lock().machines.get_mut(system) {
            machine.record[field] = value;
        }
    }

    /// Rewires all machines to the given power switch.
    pub fn wire(&self, switch: &Arc<Switch>) {
        for machine in self.lock().machines.values_mut() {
            machine.switch = Arc::clone(switch);
        }
    }

    /// Sets how long a power-off takes.
    pub fn set_delay(&self, delay: Duration) {
        self.lock().delay = delay;
    }

    /// Sets or clears a fault.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.lock().fault = fault;
    }

    /// Sets whether it is without power. Then it never answers.
    pub fn set_dark(&self, dark: bool) {
        self.lock().dark = dark;
    }

    /// The number of received power-offs.
    #[must_use]
    pub fn power_offs_asked(&self) -> u32 {
        self.lock().asked
    }

    /// The number of power-offs that were started or completed.
    #[must_use]
    pub fn power_offs(&self) -> u32 {
        self.lock().power_offs
    }

    /// The number of times that a BMC was asked for its power state.
    #[must_use]
    pub fn queries(&self) -> u32 {
        self.lock().queries
    }

    /// The comments of power-offs, from the event log.
    #[must_use]
    pub fn comments(&self) -> Vec<String> {
        self.lock().comments.clone()
    }

    /// The received `Authorization` headers.
    #[must_use]
    pub fn headers(&self) -> Vec<String> {
        self.lock().headers.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now(&self) -> OffsetDateTime {
        START + self.started.elapsed()
    }

    /// Checks the OAuth header like MAAS does. Its errors contain secrets, as those of MAAS may.
    fn authenticate(&self, state: &mut State, request: &Seen) -> Result<(), String> {
        state.headers.extend(request.header("authorization").map(str::to_owned));
        let header = request.header("authorization").and_then(|header| header.strip_prefix("OAuth "));
        let parameters: BTreeMap<&str, &str> = header
            .ok_or("Forbidden")?
            .split(',')
            .filter_map(|part| part.trim().split_once('='))
            .map(|(name, value)| (name, value.trim_matches('"')))
            .collect();
        let get = |name: &str| parameters.get(name).copied().ok_or("Forbidden");
        let mut key = self.key.split(':');
        let mut part = || key.next().unwrap_or_default();
        let (consumer, token, secret) = (part(), part(), part());
        if get("oauth_consumer_key")? != consumer {
            return Err("Authorization Error: Invalid API key.".to_owned());
        }
        if get("oauth_token")? != token {
            return Err(format!("Authorization Error: 'Invalid access token: {}'", get("oauth_token")?));
        }
        if get("oauth_signature_method")? != "PLAINTEXT" || get("oauth_signature")? != format!("%26{secret}")
        {
            let words = "Invalid signature. Expected signature base string";
            return Err(format!("Authorization Error: '{words}: &{secret}'"));
        }
        let given: i64 = get("oauth_timestamp")?.parse().map_err(|_| "Forbidden")?;
        if self.now().unix_timestamp() - given > OLDEST {
            return Err(format!("Authorization Error: 'Expired timestamp: given {given}'"));
        }
        let nonce = get("oauth_nonce")?;
        if !state.nonces.insert(nonce.to_owned()) {
            return Err(format!("Authorization Error: 'Nonce already used: {nonce}'"));
        }
        Ok(())
    }

    fn query(state: &mut State, system: &str, now: Instant) -> Reply {
        state.queries += 1;
        let fault = state.fault.clone();
        let Some(machine) = state.machines.get_mut(system) else { return text(404, NO_MACHINE) };
        let is_on = match &fault {
            Some(Fault::Early(_)) => machine.switch.stays_on(now),
            _ => machine.switch.is_on(now),
        };
        let mut word = if is_on { "on" } else { "off" };
        match &fault {
            Some(Fault::Says(says)) => word = says,
            Some(Fault::SaysUntil(says, until)) if now < *until => word = says,
            Some(Fault::Cut(status, why)) => return text(*status, why),
            _ => {}
        }
        machine.record["power_state"] = word.into();
        let answer = Reply::Whole(Whole::json(200, &json!({ "state": word })));
        match fault {
            Some(Fault::Slow(time)) => Reply::Later(time, Box::new(answer)),
            _ => answer,
        }
    }

    fn power_off(state: &mut State, system: &str, request: &Seen, now: Instant) -> Reply {
        state.asked += 1;
        let (fault, delay) = (state.fault.clone(), state.delay);
        let Some(machine) = state.machines.get(system) else { return text(404, NO_MACHINE) };
        let record = &machine.record;
        if record["locked"] == true || !(record["owner"].is_null() || record["owner"] == USER) {
            return text(403, "");
        }
        let is_on = machine.switch.is_on(now);
        match &fault {
            Some(Fault::Cut(status, why) | Fault::Refuses(status, why)) => return text(*status, why),
            Some(Fault::RefusesWhenOff) if !is_on => return text(500, "exit status 1"),
            _ => {}
        }
        let form: BTreeMap<_, _> = form_urlencoded::parse(&request.body).into_owned().collect();
        let answer = Reply::Whole(Whole::json(200, record));
        state.comments.extend(form.get("comment").cloned());
        // A soft stop relies on the operating system, which no longer responds.
        let soft = form.get("stop_mode").is_some_and(|mode| mode == "soft");
        if soft || matches!(fault, Some(Fault::Ignores)) {
            return answer;
        }
        let late = if let Some(Fault::Early(late)) = fault { late } else { Duration::ZERO };
        machine.switch.off(now, delay + late);
        state.power_offs += 1;
        match fault {
            Some(Fault::LosesAnswer) => Reply::Drop,
            Some(Fault::Hangs) => Reply::Later(Duration::from_secs(900), Box::new(Reply::Drop)),
            _ if is_on && !delay.is_zero() => Reply::Later(delay, Box::new(answer)),
            _ => answer,
        }
    }

    fn reply(&self, request: &Seen) -> Reply {
        let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
        let mut state = self.lock();
        if let Some(Fault::Instead(reply)) = &state.fault {
            return reply.clone();
        }
        let Some(resource) = path.strip_prefix("/MAAS/api/2.0/") else { return text(404, "Not Found") };
        if !path.ends_with('/') {
            return Reply::Whole(Whole::empty(301).with_header("Location", &format!("{path}/?{query}")));
        }
        if resource == "version/" {
            let version =
                json!({ "capabilities": ["authenticate-api"], "version": "3.5.4", "subversion": "" });
            return Reply::Whole(Whole::json(200, &version));
        }
        if let Err(why) = self.authenticate(&mut state, request) {
            return text(401, &why);
        }
        let machine = resource.strip_prefix("machines/").map(|rest| rest.trim_end_matches('/').to_owned());
        let now = Instant::now();
        match (request.method.as_str(), machine, query) {
            ("GET", None, "op=whoami") if resource == "users/" => {
                let user = json!({ "is_superuser": false, "username": USER, "email": "", "is_local": true });
                Reply::Whole(Whole::json(200, &user))
            }
            ("GET", Some(system), "") => {
                let asked = match state.fault {
                    Some(Fault::Neighbour) => state.machines.values().next(),
                    _ => state.machines.get(&system),
                };
                let Some(machine) = asked else { return text(404, NO_MACHINE) };
                let mut record = machine.record.clone();
                if let Some(Fault::Impostor(uuid)) = &state.fault {
                    record["hardware_uuid"] = uuid.as_str().into();
                }
                Reply::Whole(Whole::json(200, &record))
            }
            ("GET", Some(system), "op=query_power_state") => Self::query(&mut state, &system, now),
            ("POST", Some(system), "op=power_off") => Self::power_off(&mut state, &system, request, now),
            (method, ..) => text(400, &format!("Unrecognised signature: method={method} {query}")),
        }
    }
}

const NO_MACHINE: &str = "No Machine matches the given query.";

fn text(status: u16, text: &str) -> Reply {
    let mut whole = Whole::empty(status).with_header("Content-Type", "text/plain; charset=utf-8");
    whole.body = text.as_bytes().to_vec();
    Reply::Whole(whole)
}

/// Adds the header `Date` to an answer.
fn dated(reply: Reply, date: &str) -> Reply {
    match reply {
        Reply::Whole(whole) => Reply::Whole(whole.with_header("Date", date)),
        Reply::Later(time, reply) => Reply::Later(time, Box::new(dated(*reply, date))),
        other => other,
    }
}

impl Service for Maas {
    fn answer(&self, request: &Seen) -> Reply {
        if !self.accepts() {
            return Reply::Drop;
        }
        let form = format_description!(
            "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT"
        );
        dated(self.reply(request), &self.now().format(form).unwrap_or_default())
    }

    fn accepts(&self) -> bool {
        let state = self.lock();
        !state.dark && !matches!(state.fault, Some(Fault::Gone))
    }
}
