//! Times one operation of the Redfish client and prints a line of JSON. `benches/redfish` runs this program.
//!
//! Do not use it for fencing: it powers off without safety checks, and a single reading of Off proves
//! nothing.
//!
//! ```text
//! redfish_bench status|off|off-confirmed ADDRESS SYSTEM UUID CA_FILE USER < password
//! ```

#![allow(clippy::print_stdout, reason = "what it measures is its output")]

use std::error::Error;
use std::io::stdin;
use std::time::Duration;

use apelora_redfish::{
    Conversation, Endpoint, PowerState, SystemChoice, SystemPath, SystemReading, Target, Trust,
};
use secrecy::SecretString;
use tokio::time::{Instant, sleep};

const USAGE: &str = "redfish_bench status|off|off-confirmed ADDRESS SYSTEM UUID CA_FILE USER < password";

#[expect(clippy::disallowed_methods, reason = "a bench: it measures the client against simulated servers")]
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let began = Instant::now();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [action, address, system, uuid, ca_file, user] = arguments.as_slice() else {
        return Err(USAGE.into());
    };
    let mut line = String::new();
    stdin().read_line(&mut line)?;
    let password = SecretString::from(line.trim_end());
    let target = Target {
        endpoint: Endpoint::https(address)?,
        trust: Trust::CaFile(ca_file.into()),
        user: user.clone(),
        system: SystemChoice::Path(SystemPath::parse(system)?),
    };

    let deadline = began + Duration::from_secs(60);
    let mut conversation = Conversation::open(&target, &password, deadline).await?;
    let opened = began.elapsed();
    let mut reading = read(&mut conversation, uuid, deadline).await?;
    let first_read = began.elapsed();
    let mut first_off = None;
    if action != "status" {
        if !conversation.force_off(&reading, &mut || true, deadline).await.may_have_been_sent() {
            return Err("nothing was sent".into());
        }
        loop {
            reading = read(&mut conversation, uuid, deadline).await?;
            if reading.power == PowerState::Off {
                break;
            }
            sleep(Duration::from_millis(250)).await;
        }
        first_off = Some(began.elapsed());
    }
    let mut confirmed = None;
    if action == "off-confirmed" {
        sleep(Duration::from_secs(1)).await;
        reading = read(&mut conversation, uuid, deadline).await?;
        confirmed = (reading.power == PowerState::Off).then(|| began.elapsed());
    }
    let traffic = conversation.traffic();
    let millis = |time: Option<Duration>| {
        time.map_or("null".to_owned(), |time| format!("{:.3}", time.as_secs_f64() * 1e3))
    };
    println!(
        r#"{{"power":"{}","opened_ms":{},"first_read_ms":{},"first_off_ms":{},"confirmed_ms":{},"requests":{},"connections":{},"peak_kib":{}}}"#,
        reading.power_state,
        millis(Some(opened)),
        millis(Some(first_read)),
        millis(first_off),
        millis(confirmed),
        traffic.requests,
        traffic.connections,
        peak_kib(),
    );
    Ok(())
}

async fn read(
    conversation: &mut Conversation,
    uuid: &str,
    deadline: Instant,
) -> Result<SystemReading, Box<dyn Error>> {
    let reported = conversation.read(deadline).await?;
    match reported.uuid.text() {
        Some(text) if text.eq_ignore_ascii_case(uuid) => Ok(reported),
        _ => Err("another server".into()),
    }
}

/// The peak resident memory of this process in KiB (`VmHWM` in proc(5)), or 0 if it is unavailable.
fn peak_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    line.and_then(|line| line.trim().trim_end_matches("kB").trim().parse().ok()).unwrap_or(0)
}
