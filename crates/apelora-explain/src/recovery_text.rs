//! The text for the reports of the recovery machine, which the worker logs.

use apelora_fencing::MemberName;
use apelora_fencing::recovery::Problem;
use apelora_leader::recovery::{Blocker, KeptRunning, ListProblem};
use apelora_status::text::{Describe as _, ObstacleText as _};

/// Explains why an instance does not run, without a final period.
pub fn problem(problem: &Problem) -> String {
    problem.describe().trim_end_matches('.').to_owned()
}

/// Explains why the restarts of `member` wait.
pub fn blocker(member: &MemberName, blocker: &Blocker) -> String {
    match blocker {
        Blocker::DryRun => "the worker is in a dry run and changes nothing".to_owned(),
        Blocker::Obstacle(obstacle) => obstacle.clause(member),
        Blocker::AwaitsBoot => {
            "it is coming back; what was moved already starts once its uptime shows a boot after the move"
                .to_owned()
        }
    }
}

/// Explains why a member that is back may not have rebooted.
pub fn missing_boot(kept_running: Option<KeptRunning>) -> String {
    let Some(KeptRunning { uptime, off_ago }) = kept_running else {
        return "it does not say whether it was restarted meanwhile".to_owned();
    };
    let (uptime, off_ago) = (uptime.as_secs(), off_ago.as_secs());
    format!("it has been up for {uptime} s, longer than it was said to be off ({off_ago} s ago)")
}

/// Explains why instances are unreadable.
pub fn list_problem(problem: &ListProblem) -> String {
    match problem {
        ListProblem::Reported(text) => text.clone(),
        ListProblem::NoSettings { member, instance, error } => {
            format!("{member} is Online but does not list the settings of {instance} ({error})")
        }
    }
}
