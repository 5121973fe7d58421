//! Tells this host's server when its changes are on the disks of most database hosts.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Agent, RETRY};
use crate::command_error::CommandError;
use crate::galera::peers::Peers;
use crate::galera::{Galera, confirmation};
use crate::sharing::state::Joined;

/// Sends one byte on each connection once the commits from before it are confirmed, and otherwise closes it.
pub(super) async fn serve(agent: Arc<Agent>) {
    let listener = match confirmation::listen(&agent.files) {
        Ok(listener) => listener,
        Err(error) => return warn!(%error, "changes of a replicated database cannot be confirmed"),
    };
    loop {
        let Ok((first, _)) = listener.accept().await else {
            sleep(RETRY).await;
            continue;
        };
        // One confirmation covers all who have connected during the previous one.
        let mut waiting = vec![first];
        while let Ok(Ok((next, _))) = timeout(Duration::ZERO, listener.accept()).await {
            waiting.push(next);
        }
        if agent.confirm(&agent.joined()).await.is_ok() {
            for mut stream in waiting {
                // The server may have given up.
                drop(stream.write_u8(1).await);
            }
        }
    }
}

impl Agent {
    /// Succeeds once every earlier commit of this host's Galera node may be acknowledged. It asks the hosts of `joined`.
    pub(super) async fn confirm(&self, joined: &Joined) -> Result<(), CommandError> {
        let peers = Peers::new(self.link.clone(), joined);
        confirmation::confirm(&Galera::required(&self.files.installation)?, Some(&peers)).await
    }
}
