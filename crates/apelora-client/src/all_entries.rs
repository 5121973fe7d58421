//! Lists the active entries of all nodes, for example to review them after nodes have changed owner.

use apelora_api::{PlacedMaintenanceEntries, PlacedMaintenanceEntry};
use apelora_http::Method;

use crate::client::{Call, Page, Query};
use crate::{Client, ClientError, Refusal};

impl Page for PlacedMaintenanceEntries {
    type Item = PlacedMaintenanceEntry;

    fn into_parts(self) -> (Vec<PlacedMaintenanceEntry>, bool) {
        (self.maintenance, self.next.is_some())
    }

    fn marker(item: &PlacedMaintenanceEntry) -> Option<&str> {
        Some(&item.entry.uuid)
    }
}

impl Client {
    /// Reads the active entries of all nodes that the caller may see.
    ///
    /// If `stale_only` is set, returns only the maintenance entries whose project no longer owns or leases
    /// the node.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the request fails. The error is [`ClientError::Unsupported`] if the
    /// server has no such list.
    pub async fn entries_of_all_nodes(
        &self,
        stale_only: bool,
    ) -> Result<Vec<PlacedMaintenanceEntry>, ClientError> {
        let mut query = Query::default();
        if stale_only {
            query.push("stale", "true");
        }
        let call = Call::new(Method::Get, "/apelora/v1/maintenance".to_owned());
        self.pages::<PlacedMaintenanceEntries>(call, &query).await.map_err(|why| match why {
            ClientError::Refused(Refusal { status: 404, .. }) => {
                ClientError::Unsupported { what: "a list of the entries of all nodes" }
            }
            other => other,
        })
    }
}
