//! Starts BMC simulators as processes, with their accounts and settings.

use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use apelora_ipmi::{
    ChassisReading, Conversation, Credentials, IpmiError, PowerState, SendReport, Suites, SystemGuid, Target,
    Timers,
};
use tokio::time::{Instant, sleep};

/// The user name and password of the operator account on all test BMCs.
pub(crate) const OPERATOR: (&str, &str) = ("op", "Op-Lab-Passw0rd!");
/// An account that may only read.
pub(crate) const USER: (&str, &str) = ("user", "User-Lab-Pass");

/// The system UUID of all test BMCs.
///
/// The next three constants are the same UUID in the byte orders that BMCs use.
pub(crate) const UUID: &str = "4c4c4544-0042-4a10-8038-b4c04f5a3332";
pub(crate) const RFC: [u8; 16] = *b"\x4c\x4c\x45\x44\x00\x42\x4a\x10\x80\x38\xb4\xc0\x4f\x5a\x33\x32";
pub(crate) const SMBIOS: [u8; 16] = *b"\x44\x45\x4c\x4c\x42\x00\x10\x4a\x80\x38\xb4\xc0\x4f\x5a\x33\x32";
pub(crate) const REVERSED: [u8; 16] = *b"\x32\x33\x5a\x4f\xc0\xb4\x38\x80\x10\x4a\x42\x00\x44\x45\x4c\x4c";

/// Whether `guid` is the test UUID, in any of the three byte orders.
pub(crate) fn is_mapped(guid: SystemGuid) -> bool {
    [RFC, SMBIOS, REVERSED].contains(&guid.0)
}

/// A generous deadline that no test reaches.
pub(crate) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

/// Short timeouts, for tests in which datagrams get lost.
pub(crate) const SHORT_TIMERS: Timers = Timers { step: Duration::from_millis(250), ..Timers::DEFAULT };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// OpenIPMI's simulator, which supports only cipher suite 3.
    IpmiSim,
    /// pyghmi's unmodified BMC. It always uses suite 3, whichever suite the client proposes.
    Shipped,
    /// pyghmi's BMC, extended with suite 17 and fault injection.
    Suite17,
}

pub(crate) const ALL: [Kind; 3] = [Kind::IpmiSim, Kind::Shipped, Kind::Suite17];

pub(crate) struct Bmc {
    kind: Kind,
    child: Child,
    address: SocketAddr,
    state: PathBuf,
}

impl Drop for Bmc {
    fn drop(&mut self) {
        self.child.kill().expect("the BMC runs");
        self.child.wait().expect("the BMC ends");
        // Keep the simulator's files for debugging if the test failed.
        if let Some(folder) = self.state.parent().filter(|_| !std::thread::panicking()) {
            drop(std::fs::remove_dir_all(folder));
        }
    }
}

impl Bmc {
    pub(crate) async fn start(kind: Kind) -> Self {
        Self::start_with(kind, &[]).await
    }

    /// Starts pyghmi's BMC with suite 17 and the given faults.
    pub(crate) async fn faulty(faults: &str) -> Self {
        Self::start_with(Kind::Suite17, &["--fault", faults]).await
    }

    /// Starts a BMC, passing extra arguments to `ipmi-bmc.py`.
    pub(crate) async fn start_with(kind: Kind, arguments: &[&str]) -> Self {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        // Cargo sets `CARGO_TARGET_TMPDIR` only for integration tests and benchmarks.
        let above = option_env!("CARGO_TARGET_TMPDIR").map_or_else(std::env::temp_dir, PathBuf::from);
        let folder = above.join(format!("ipmi-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let state = folder.join("power");
        std::fs::write(&state, "on\n").unwrap();
        let address = free_address();
        let mut command = match kind {
            Kind::IpmiSim => ipmi_sim(&folder, &state, address),
            Kind::Shipped => pyghmi("shipped", &state, address),
            Kind::Suite17 => pyghmi("suite17", &state, address),
        };
        let log = std::fs::File::create(folder.join("log")).unwrap();
        let child = command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("{kind:?} did not start: {error}"));
        let bmc = Self { kind, child, address, state };
        bmc.ready().await;
        bmc
    }

    /// Waits until the BMC answers a request that needs no session.
    async fn ready(&self) {
        // Get Channel Authentication Capabilities in IPMI 1.5 framing.
        const PROBE: &[u8] =
            b"\x06\x00\xff\x07\x00\x00\x00\x00\x00\x00\x00\x00\x00\x09\x20\x18\xc8\x81\x00\x38\x8e\x03\xb6";
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.connect(self.address).await.unwrap();
        for _ in 0..300 {
            let mut answer = [0; 256];
            let sent = socket.send(PROBE).await;
            let wait = tokio::time::timeout(Duration::from_millis(100), socket.recv(&mut answer));
            match (sent, wait.await) {
                (Ok(_), Ok(Ok(_))) => return,
                (_, Err(_)) => {}
                // The BMC is not listening yet. The kernel reports that immediately, so pause before
                // retrying.
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
        panic!("{:?} does not answer", self.kind);
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The connection settings for this BMC, with the operator account and the default cipher suites.
    pub(crate) fn target(&self) -> Target {
        target(self.address, OPERATOR, Suites::Prefer17)
    }

    /// The server's actual power state, regardless of what the BMC reports.
    pub(crate) fn is_on(&self) -> bool {
        std::fs::read_to_string(&self.state).unwrap().trim() == "on"
    }

    pub(crate) fn switch_on(&self) {
        std::fs::write(&self.state, "on\n").unwrap();
    }

    pub(crate) fn switch_off(&self) {
        std::fs::write(&self.state, "off\n").unwrap();
    }

    /// How many power-offs arrived.
    pub(crate) fn power_offs(&self) -> usize {
        self.lines("power.log").len()
    }

    /// The requests received within sessions, as `netfn cmd`. Only `Kind::Suite17` logs them.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.lines("power.requests")
    }

    fn lines(&self, file: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.state.with_file_name(file)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }
}

pub(crate) fn target(address: SocketAddr, (user, password): (&str, &str), suites: Suites) -> Target {
    let credentials = Credentials::new(user, &password.to_owned().into(), None).unwrap();
    Target { address, credentials, suites }
}

fn free_address() -> SocketAddr {
    UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

#[expect(clippy::disallowed_methods, reason = "the one place of these tests that reads the environment")]
fn python() -> PathBuf {
    std::env::var_os("APELORA_IPMI_PYTHON")
        .expect("APELORA_IPMI_PYTHON names a Python with pyghmi: run scripts/test ipmi")
        .into()
}

fn pyghmi(kind: &str, state: &Path, address: SocketAddr) -> Command {
    let mut command = Command::new(python());
    command.arg(repository().join("tests/labs/ipmi-bmc.py"));
    command.args(["--kind", kind, "--guid", UUID, "--state"]).arg(state);
    command.args(["--addr", &address.ip().to_string(), "--port", &address.port().to_string()]);
    command.args(["--user", &format!("{}:3:{}", OPERATOR.0, OPERATOR.1)]);
    command.args(["--user", &format!("{}:2:{}", USER.0, USER.1)]);
    command
}

fn ipmi_sim(folder: &Path, state: &Path, address: SocketAddr) -> Command {
    let chassis = folder.join("chassis");
    let state = state.display();
    // ipmi_sim calls the script as `chassis set power 0|1` or `chassis get power`. The latter prints
    // `power:0|1`.
    let script = format!(
        "#!/bin/sh\n\
         case \"$1 $2 $3\" in\n\
         'get power '*) if [ \"$(cat '{state}')\" = on ]; then echo power:1; else echo power:0; fi;;\n\
         'get boot '*) echo boot:default;;\n\
         'set power 1') echo on > '{state}';;\n\
         'set power 0') echo off > '{state}'; echo off >> '{state}.log';;\n\
         *) exit 1;;\n\
         esac\n"
    );
    std::fs::write(&chassis, script).unwrap();
    let methods = "none md2 md5 straight";
    let configuration = format!(
        "name \"bmc\"\n\
         set_working_mc 0x20\n\
         startlan 1\n\
         addr {} {}\n\
         priv_limit admin\n\
         allowed_auths_callback {methods}\n\
         allowed_auths_user {methods}\n\
         allowed_auths_operator {methods}\n\
         allowed_auths_admin {methods}\n\
         guid {}\n\
         endlan\n\
         chassis_control \"/bin/sh {}\"\n\
         user 2 true \"{}\" \"{}\" operator 10 {methods}\n\
         user 3 true \"{}\" \"{}\" user 10 {methods}\n",
        address.ip(),
        address.port(),
        UUID.replace('-', ""),
        chassis.display(),
        OPERATOR.0,
        OPERATOR.1,
        USER.0,
        USER.1,
    );
    std::fs::write(folder.join("conf"), configuration).unwrap();
    let emulator = "mc_setbmc 0x20\n\
                    mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\n\
                    mc_enable 0x20\n";
    std::fs::write(folder.join("emulator"), emulator).unwrap();
    let mut command = Command::new("ipmi_sim");
    command.arg("-c").arg(folder.join("conf")).arg("-f").arg(folder.join("emulator"));
    command.arg("-s").arg(folder).arg("-n");
    command
}

/// What the client observed during a power-off.
#[derive(Debug, Default)]
pub(crate) struct FenceLog {
    pub(crate) readings: Vec<ChassisReading>,
    pub(crate) sends: Vec<SendReport>,
    pub(crate) errors: Vec<IpmiError>,
}

impl FenceLog {
    pub(crate) fn is_off(&self) -> bool {
        self.readings.last().is_some_and(|reading| reading.power == PowerState::Off)
    }
}

/// Switches a server off, imitating the worker, and calls `on_reading` for every reading.
///
/// The function polls the identity and the power state until the state is Off. After a reading of On it sends
/// a power-off, at most twice. If the session breaks, it opens another, up to `conversations` sessions in
/// total.
pub(crate) async fn fence(
    target: &Target,
    timers: Timers,
    conversations: usize,
    mut on_reading: impl FnMut(&ChassisReading),
) -> FenceLog {
    let mut fenced = FenceLog::default();
    for _ in 0..conversations {
        let mut conversation = match Conversation::open(target, timers, soon()).await {
            Ok(conversation) => conversation,
            Err(error) => {
                fenced.errors.push(error);
                continue;
            }
        };
        for _ in 0..10 {
            match conversation.read(is_mapped, soon()).await {
                Ok(reading) => {
                    on_reading(&reading);
                    fenced.readings.push(reading);
                }
                Err(error) => {
                    fenced.errors.push(error);
                    break;
                }
            }
            if fenced.is_off() {
                break;
            }
            if fenced.sends.len() < 2 {
                fenced.sends.push(conversation.force_off(soon(), soon()).await);
            }
        }
        conversation.close(soon()).await;
        if fenced.is_off() {
            break;
        }
    }
    fenced
}
