//! A simulated Redfish BMC with a power switch, a vendor's answers and faults.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::https::{After, Reply, Seen, Service, Whole};
use crate::power::Switch;
use crate::redfish::personality::Personality;

/// The power state of a simulated server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    /// Running.
    On,
    /// Off.
    Off,
}

impl Power {
    fn word(self) -> &'static str {
        match self {
            Self::On => "On",
            Self::Off => "Off",
        }
    }
}

/// A fault of a BMC. There is at most one at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// Delays each answer by this time.
    Slow(Duration),
    /// Sends each body byte by byte, with this pause.
    Drip(Duration),
    /// Sends an endless body in each answer.
    Bomb,
    /// Sends endless headers in each answer.
    HeaderBomb,
    /// Redirects each read to this address.
    Redirect(String),
    /// Reports this power state for each system, whatever it really is.
    Lying(Power),
    /// Like [`Lying`](Self::Lying), but only until this time.
    LyingUntil(Power, Instant),
    /// Reports off as soon as it accepts a power-off. The power goes off this much later.
    Early(Duration),
    /// Reports this text as the power state, or null.
    Says(Option<String>),
    /// Refuses resets with this status.
    Rejects(u16),
    /// Like [`Rejects`](Self::Rejects), with this message in the body.
    Refuses(u16, String),
    /// Refuses a power-off with 409 if the system is off, whatever the vendor's BMC does.
    RefusesWhenOff,
    /// Reports success for a reset but does not carry it out.
    Ignores,
    /// Carries out a reset and answers with a task.
    Tasks,
    /// Carries out a reset and closes the connection without an answer.
    Hangs,
    /// Reports this reset target for each system.
    Target(String),
    /// Reports this UUID for each system.
    Impostor(String),
    /// Accepts no connections, and closes existing ones without an announcement.
    Gone,
    /// Does not answer for this time after each reset.
    Restarts(Duration),
}

struct System {
    path: String,
    body: Value,
    switch: Arc<Switch>,
}

impl System {
    fn power(&self, now: Instant) -> Power {
        if self.switch.is_on(now) { Power::On } else { Power::Off }
    }
}

struct State {
    systems: Vec<System>,
    delay: Duration,
    fault: Option<Fault>,
    gone_until: Option<Instant>,
    /// Whether the BMC itself has no power.
    dark: bool,
    resets: u32,
    power_offs: u32,
}

/// A simulated BMC. It uses tokio's clock, so tests may pause the time.
pub struct Bmc {
    personality: Personality,
    authorization: String,
    state: Mutex<State>,
}

impl Bmc {
    /// Creates a BMC with one account.
    ///
    /// Each system is on or off as in the recording. A power-off takes no time.
    #[must_use]
    pub fn new(personality: Personality, user: &str, password: &str) -> Self {
        let systems = personality
            .systems
            .iter()
            .map(|(path, body)| System {
                path: path.clone(),
                body: body.clone(),
                switch: Arc::new(Switch::new(body["PowerState"] != "Off")),
            })
            .collect();
        let state = State {
            systems,
            delay: Duration::ZERO,
            fault: None,
            gone_until: None,
            dark: false,
            resets: 0,
            power_offs: 0,
        };
        let authorization = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        Self { personality, authorization, state: Mutex::new(state) }
    }

    /// Connects the system `index` to the power of a machine. Ignores an unknown index.
    #[must_use]
    pub fn wired_to(self, index: usize, switch: Arc<Switch>) -> Self {
        self.wire(index, switch);
        self
    }

    /// Connects the system `index` to the power of another machine. Ignores an unknown index.
    pub fn wire(&self, index: usize, switch: Arc<Switch>) {
        if let Some(system) = self.lock().systems.get_mut(index) {
            system.switch = switch;
        }
    }

    /// Sets how long a power-off takes.
    pub fn set_delay(&self, delay: Duration) {
        self.lock().delay = delay;
    }

    /// Sets or clears a fault.
    pub fn set_fault(&self, fault: Option<Fault>) {
        let mut state = self.lock();
        state.fault = fault;
        state.gone_until = None;
    }

    /// Sets whether the BMC itself is without power. Then it never answers.
    pub fn set_dark(&self, dark: bool) {
        self.lock().dark = dark;
    }

    /// Sets the UUID of the system `index`. Ignores an unknown index.
    pub fn set_uuid(&self, index: usize, uuid: &str) {
        if let Some(system) = self.lock().systems.get_mut(index) {
            system.body["UUID"] = Value::from(uuid);
        }
    }

    /// Sets the power state of the system `index` directly, bypassing the BMC. Ignores an unknown index.
    pub fn set_power(&self, index: usize, power: Power) {
        let now = Instant::now();
        if let Some(system) = self.lock().systems.get(index) {
            match power {
                Power::On => system.switch.on(now),
                Power::Off => system.switch.off(now, Duration::ZERO),
            }
        }
    }

    /// The real power state of the system `index`.
    #[must_use]
    pub fn power(&self, index: usize) -> Option<Power> {
        let now = Instant::now();
        self.lock().systems.get(index).map(|system| system.power(now))
    }

    /// The path of the system `index`.
    #[must_use]
    pub fn path(&self, index: usize) -> Option<String> {
        self.lock().systems.get(index).map(|system| system.path.clone())
    }

    /// The number of received resets.
    #[must_use]
    pub fn resets(&self) -> u32 {
        self.lock().resets
    }

    /// The number of power-offs that were started or completed.
    #[must_use]
    pub fn power_offs(&self) -> u32 {
        self.lock().power_offs
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self, state: &State, path: &str) -> Whole {
        if path == "/redfish/v1" {
            return Whole::json(200, &self.personality.root);
        }
        if path == "/redfish/v1/Systems" {
            return Whole::json(200, &self.personality.collection);
        }
        let fault = state.fault.clone();
        let now = Instant::now();
        let Some(system) = state.systems.iter().find(|system| system.path == path) else {
            return Whole::json(404, &error("Base.1.0.ResourceMissingAtURI"));
        };
        let mut body = system.body.clone();
        body["PowerState"] = Value::from(system.power(now).word());
        match fault {
            Some(Fault::Lying(power)) => body["PowerState"] = Value::from(power.word()),
            Some(Fault::LyingUntil(power, until)) if now < until => {
                body["PowerState"] = Value::from(power.word());
            }
            Some(Fault::Early(_)) if !system.switch.stays_on(now) => {
                body["PowerState"] = Value::from(Power::Off.word());
            }
            Some(Fault::Says(word)) => body["PowerState"] = Value::from(word),
            Some(Fault::Target(target)) => {
                body["Actions"]["#ComputerSystem.Reset"]["target"] = Value::from(target);
            }
            Some(Fault::Impostor(uuid)) => body["UUID"] = Value::from(uuid),
            _ => {}
        }
        Whole::json(200, &body)
    }

    fn reset(&self, state: &mut State, request: &Seen) -> Reply {
        let path = request.path.trim_end_matches('/').strip_suffix("/Actions/ComputerSystem.Reset");
        let now = Instant::now();
        let (fault, delay) = (state.fault.clone(), state.delay);
        let Some(system) = state.systems.iter().find(|system| Some(system.path.as_str()) == path) else {
            return Reply::Whole(Whole::json(404, &error("Base.1.0.ResourceMissingAtURI")));
        };
        if request.header("content-type") != Some("application/json") {
            return Reply::Whole(Whole::json(415, &error("Base.1.0.GeneralError")));
        }
        let wanted: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        state.resets += 1;
        let before = system.power(now);
        let accepted = || Reply::Whole(self.recorded_answer(before));
        match (&fault, wanted["ResetType"].as_str()) {
            (Some(Fault::Rejects(status)), _) => {
                return Reply::Whole(Whole::json(*status, &error("Base.1.0.GeneralError")));
            }
            (Some(Fault::Refuses(status, why)), _) => {
                return Reply::Whole(Whole::json(*status, &explained("Base.1.8.ActionNotSupported", why)));
            }
            (Some(Fault::RefusesWhenOff), Some("ForceOff")) if before == Power::Off => {
                return Reply::Whole(Whole::json(409, &already_off()));
            }
            (Some(Fault::Ignores), _) => return accepted(),
            (_, Some("ForceOff")) => {
                let late = if let Some(Fault::Early(late)) = &fault { *late } else { Duration::ZERO };
                system.switch.off(now, delay + late);
                state.power_offs += 1;
            }
            (_, Some("On")) => system.switch.on(now),
            _ => return Reply::Whole(Whole::json(400, &error("Base.1.0.ActionParameterNotSupported"))),
        }
        match fault {
            Some(Fault::Hangs) => Reply::Drop,
            Some(Fault::Tasks) => Reply::Whole(
                Whole::json(
                    202,
                    &json!({ "@odata.id": "/redfish/v1/TaskService/Tasks/1", "TaskState": "Running" }),
                )
                .with_header("Location", "/redfish/v1/TaskService/Monitors/1"),
            ),
            Some(Fault::Restarts(time)) => {
                state.gone_until = Some(now + time);
                Reply::Whole(Whole { after: After::Vanish, ..self.recorded_answer(before) })
            }
            _ => accepted(),
        }
    }

    /// The answer to a `ForceOff` recorded from this vendor's BMC. 204 if there is none.
    fn recorded_answer(&self, before: Power) -> Whole {
        let recorded = self.personality.answers.iter().find(|(state, ..)| state == before.word());
        match recorded {
            Some((_, status, body)) if body.is_object() => Whole::json(*status, body),
            // For refusals, only the length of the body was recorded.
            Some((_, status, _)) if *status >= 400 => Whole::json(*status, &already_off()),
            Some((_, status, _)) => Whole::empty(*status),
            None => Whole::empty(204),
        }
    }
}

impl Service for Bmc {
    fn answer(&self, request: &Seen) -> Reply {
        if !self.accepts() {
            return Reply::Drop;
        }
        let mut state = self.lock();
        let fault = state.fault.clone();
        let path = request.path.strip_suffix('/').unwrap_or(&request.path);
        let reads = request.method == "GET";
        if self.personality.wants_slash && reads && !request.path.ends_with('/') {
            return Reply::Whole(Whole::empty(308).with_header("Location", &format!("{path}/")));
        }
        if path != "/redfish/v1" && request.header("authorization") != Some(self.authorization.as_str()) {
            return Reply::Whole(Whole::json(401, &error("Base.1.0.NoValidSession")));
        }
        match (request.method.as_str(), fault) {
            (_, Some(Fault::Bomb)) => {
                Reply::Endless(b"HTTP/1.1 200 -\r\nConnection: close\r\n\r\n".to_vec(), vec![b'['; 16 * 1024])
            }
            (_, Some(Fault::HeaderBomb)) => {
                Reply::Endless(b"HTTP/1.1 200 -\r\nX-Filler: ".to_vec(), vec![b'x'; 16 * 1024])
            }
            ("GET", Some(Fault::Redirect(to))) => {
                Reply::Whole(Whole::empty(302).with_header("Location", &to))
            }
            ("GET", Some(Fault::Slow(wait))) => {
                Reply::Later(wait, Box::new(Reply::Whole(self.read(&state, path))))
            }
            ("GET", Some(Fault::Drip(pace))) => {
                Reply::Whole(Whole { pace: Some(pace), ..self.read(&state, path) })
            }
            ("GET", _) => Reply::Whole(self.read(&state, path)),
            ("POST", _) => self.reset(&mut state, request),
            _ => Reply::Whole(Whole::json(405, &error("Base.1.0.GeneralError"))),
        }
    }

    fn accepts(&self) -> bool {
        let state = self.lock();
        let away = state.gone_until.is_some_and(|until| Instant::now() < until);
        !away && !state.dark && state.fault != Some(Fault::Gone)
    }
}

fn error(message_id: &str) -> Value {
    json!({ "error": { "code": "Base.1.0.GeneralError", "message": "See @Message.ExtendedInfo.",
        "@Message.ExtendedInfo": [{ "MessageId": message_id }] } })
}

/// Builds an error with a reason, in the format of iDRAC.
fn explained(message_id: &str, why: &str) -> Value {
    json!({ "error": {
        "code": "Base.1.8.GeneralError", "message": "A general error has occurred. See ExtendedInfo for more information",
        "@Message.ExtendedInfo": [{
            "Message": why, "MessageArgs": [], "MessageArgs@odata.count": 0, "MessageId": message_id,
            "RelatedProperties": [], "RelatedProperties@odata.count": 0,
            "Resolution": "No response action is required.", "Severity": "Informational",
        }],
    } })
}

fn already_off() -> Value {
    explained("IDRAC.2.8.PSU502", "Server is already powered OFF.")
}
