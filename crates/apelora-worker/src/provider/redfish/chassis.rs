//! Asks a Redfish BMC whether the chassis confirms the system's Off, and finds by day what would prevent that.

use std::time::Duration;

use apelora_fencing::bmc_map::{Access, ChassisChoice};
use apelora_fencing::chassis::{self, ChassisReading, Firmware, JudgedPower};
use apelora_fencing::proof::PowerState;
use apelora_fencing::{Limits, ReasonCode};
use apelora_leader::event::{SessionMode, Target};
use apelora_redfish::{ChassisReport, Conversation, SystemReading};
use tokio::time::Instant;

/// The shortest time limit for the chassis, and for the manager. One that hangs must not use up the reading's time.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long before the reading's deadline those requests end, so that the system's state is still reported.
const DEADLINE_MARGIN: Duration = Duration::from_millis(200);

/// What one session knows about the chassis and the manager.
pub(super) struct ChassisCheck {
    choice: ChassisChoice,
    /// Whether the chassis is read while the system is on, too.
    is_check: bool,
    /// What the manager has said in this session, or why it could not be read.
    firmware: Option<Result<Firmware, String>>,
    /// What it said in an earlier check.
    earlier_firmware: Option<Firmware>,
    /// The system's power state and the chassis in the latest reading, if the chassis was read.
    latest: Option<(PowerState, ChassisReport)>,
}

impl ChassisCheck {
    pub(super) fn new(target: &Target, earlier_firmware: Option<Firmware>) -> Self {
        let choice = match &target.entry.access {
            Access::Redfish { chassis, .. } => chassis.clone(),
            _ => ChassisChoice::Linked,
        };
        Self {
            choice,
            is_check: target.mode == SessionMode::Check,
            firmware: None,
            earlier_firmware,
            latest: None,
        }
    }

    /// Returns the server's power state. The request for `system` was sent at `began`.
    pub(super) async fn judge(
        &mut self,
        client: &mut Conversation,
        system: &SystemReading,
        (began, deadline): (Instant, Instant),
    ) -> Result<JudgedPower, ReasonCode> {
        let power = PowerState::from_redfish(system.power.as_str());
        self.latest = None;
        if power != PowerState::Off && !self.is_check {
            return Ok(JudgedPower { power, is_tentative: false });
        }
        let timeout = (3 * began.elapsed()).clamp(MIN_TIMEOUT, Limits::PRODUCTION.read_deadline);
        let limit = || (Instant::now() + timeout + DEADLINE_MARGIN).min(deadline) - DEADLINE_MARGIN;
        let report = client.read_chassis(system, &self.choice, limit()).await;
        let reading = report.reading;
        self.latest = Some((power, report));
        let agrees = reading == ChassisReading::Absent || reading == ChassisReading::Power(power);
        if !agrees {
            self.read_firmware(client, system, limit()).await;
        }
        chassis::judge(power, reading, self.firmware())
    }

    /// Reads the manager, unless it has answered in this session or no chassis counts.
    pub(super) async fn read_firmware(
        &mut self,
        client: &mut Conversation,
        system: &SystemReading,
        deadline: Instant,
    ) -> Option<Firmware> {
        if self.choice != ChassisChoice::None && !matches!(self.firmware, Some(Ok(_))) {
            self.firmware = Some(client.read_firmware(system, deadline).await);
        }
        Some(self.firmware()).filter(|firmware| *firmware != Firmware::Unknown)
    }

    fn firmware(&self) -> Firmware {
        self.firmware.clone().and_then(Result::ok).or(self.earlier_firmware).unwrap_or(Firmware::Unknown)
    }

    /// The number of requests for the chassis in the latest reading, roughly.
    pub(super) fn requests(&self) -> u32 {
        self.latest.as_ref().is_some_and(|(_, report)| report.reading != ChassisReading::Absent).into()
    }

    /// Describes the chassis of the latest reading, and a manager that could not be read.
    pub(super) fn detail(&self) -> Option<String> {
        let (_, report) = self.latest.as_ref()?;
        Some(match &self.firmware {
            Some(Err(problem)) if self.earlier_firmware.is_none() => {
                format!("{}, and {problem}", report.detail)
            }
            _ => report.detail.clone(),
        })
    }

    /// Says why a power-off would give no proof, or none that can be relied on.
    pub(super) fn obstacle(&self) -> Option<String> {
        let (system, report) = self.latest.as_ref()?;
        self.detail().filter(|_| report.reading.prevents_proof(*system, self.firmware()))
    }

    /// Says what delays the proof, or may prevent it.
    pub(super) fn advice(&self) -> Option<String> {
        let ((system, report), detail) = (self.latest.as_ref()?, self.detail()?);
        let remedy = "`chassis` in the map can name the server's chassis, or \"none\"";
        let consequence = match (report.reading, self.firmware()) {
            _ if self.obstacle().is_some() => return None,
            (ChassisReading::Absent, _) if self.choice == ChassisChoice::None => {
                return Some("`chassis` is \"none\", so a proof takes 30 s".to_owned());
            }
            (reading @ ChassisReading::Power(PowerState::Off), _) if reading.is_faulty(*system) => {
                " although the server is on"
            }
            (ChassisReading::Power(PowerState::Off), _) => return None,
            (
                ChassisReading::Absent
                | ChassisReading::Unreadable
                | ChassisReading::Power(PowerState::Unknown),
                _,
            ) => ", so a proof takes 30 s",
            (_, Firmware::Other) if *system == PowerState::Off => {
                " although the server is off, so a proof takes 30 s"
            }
            (_, Firmware::OpenBmc) if *system == PowerState::Off => {
                " although the system reads Off, which is no proof"
            }
            // NVIDIA's systems link the board of the BMC.
            (_, Firmware::OpenBmc) if self.choice == ChassisChoice::Linked && detail.contains("BMC") => {
                ", and may be the BMC's own board. If it stays On when the server is off, there is no proof"
            }
            (_, Firmware::Unknown) if self.firmware.is_some() => {
                ". If the chassis stays On when the server is off, there is no proof"
            }
            _ => return None,
        };
        Some(format!("{detail}{consequence}: {remedy}"))
    }
}
