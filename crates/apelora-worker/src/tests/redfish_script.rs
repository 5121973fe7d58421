//! A BMC that follows the script of a recorded case.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use apelora_lab::redfish::{AfterResponse, Framing, FullResponse, Handler, HttpReply, ReceivedRequest};
use serde_json::Value;

/// The requests that a test case expects and the BMC's answers to them, in order.
///
/// Only a scripted step changes the BMC's state. An unscripted read gets the same answer as the previous
/// read, so a client may poll more often than the case expects. Any other unscripted request is recorded as
/// unexpected.
pub(crate) struct Script {
    state: Mutex<State>,
}

struct State {
    steps: Vec<Value>,
    last: HashMap<String, HttpReply>,
    refusals: i64,
    requests: Vec<ReceivedRequest>,
    unexpected: Vec<String>,
}

impl Script {
    pub(crate) fn from_case(case: &Value) -> Self {
        let steps = case["steps"].as_array().unwrap().clone();
        let state =
            State { steps, last: HashMap::new(), refusals: 0, requests: Vec::new(), unexpected: Vec::new() };
        Self { state: Mutex::new(state) }
    }

    pub(crate) fn posts(&self) -> usize {
        self.state.lock().unwrap().requests.iter().filter(|request| request.method == "POST").count()
    }

    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        self.state.lock().unwrap().requests.clone()
    }

    pub(crate) fn unexpected(&self) -> Vec<String> {
        self.state.lock().unwrap().unexpected.clone()
    }
}

impl Handler for Script {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        let mut state = self.state.lock().unwrap();
        state.requests.push(request.clone());
        let request_line = format!("{} {}", request.method, request.path);
        state.skip_known_redirect(&request_line, &request.path);
        if state.steps.first().is_some_and(|step| step["on"] == request_line.as_str()) {
            let step = state.steps[0].clone();
            if step["repeat"] != true {
                state.steps.remove(0);
            }
            let vanishes = state.next_breaks_the_connection();
            let reply = reply(&step, vanishes);
            if request.method == "GET" && matches!(reply, HttpReply::Full(_)) {
                state.last.insert(request_line, reply.clone());
            }
            reply
        } else if let Some(last) = state.last.get(&request_line).filter(|_| request.method == "GET") {
            last.clone()
        } else {
            state.unexpected.push(request_line);
            HttpReply::Full(FullResponse::empty(500))
        }
    }

    fn accepts(&self) -> bool {
        let mut state = self.state.lock().unwrap();
        if state.steps.first().is_some_and(|step| step["on"] == "CONNECT") {
            let step = state.steps.remove(0);
            state.refusals = step["refuse"].as_i64().unwrap();
        }
        let refused = state.refusals != 0;
        if state.refusals > 0 {
            state.refusals -= 1;
        }
        !refused
    }
}

impl State {
    /// Skips the script's next redirect if the client requests the redirect target directly.
    fn skip_known_redirect(&mut self, request_line: &str, path: &str) {
        let redirects_here = self.steps.first().is_some_and(|step| step["headers"]["Location"] == path);
        if redirects_here && self.steps.get(1).is_some_and(|step| step["on"] == request_line) {
            self.steps.remove(0);
        }
    }

    fn next_breaks_the_connection(&mut self) -> bool {
        let next = self.steps.first().map(|step| step["on"].clone());
        if next.as_ref().is_some_and(|on| on == "REUSE") {
            self.steps.remove(0);
            return true;
        }
        next.is_some_and(|on| on == "CONNECT")
    }
}

fn reply(step: &Value, vanishes: bool) -> HttpReply {
    if step["drop"] == "after_request" {
        return HttpReply::Drop;
    }
    let body = if let Some(raw) = step["raw"].as_str() {
        raw.as_bytes().to_vec()
    } else if let Some(repeat) = step["raw_repeat"].as_array() {
        repeat[0].as_str().unwrap().repeat(usize::try_from(repeat[1].as_u64().unwrap()).unwrap()).into_bytes()
    } else if step["body"].is_null() {
        Vec::new()
    } else {
        step["body"].to_string().into_bytes()
    };
    let framing = match (&step["http"], &step["chunked"]) {
        (Value::String(version), _) if version == "1.0" => Framing::Http10,
        (_, Value::Bool(true)) => Framing::Chunked,
        _ => Framing::Length,
    };
    let headers = step["headers"].as_object().into_iter().flatten();
    let mut headers: Vec<(String, String)> =
        headers.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned())).collect();
    if !headers.iter().any(|(name, _)| name == "Content-Type") {
        headers.push(("Content-Type".to_owned(), "application/json".to_owned()));
    }
    HttpReply::Full(FullResponse {
        status: u16::try_from(step["status"].as_u64().unwrap()).unwrap(),
        headers,
        body,
        framing,
        byte_delay: step["drip_ms"].as_u64().map(Duration::from_millis),
        after: if vanishes { AfterResponse::CloseSilently } else { AfterResponse::KeepAlive },
    })
}
