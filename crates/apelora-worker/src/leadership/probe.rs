//! Contacts members directly, to find out whether they still run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_http::Endpoint;
use apelora_incus::{Client, IncusError, ServerInfo, View};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::address_book::AddressBook;
use super::connector::Connector;
use crate::shared_state::lock;

/// Time limit for a request that no pass waits for.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member list that arrived in the background shows that its sender reaches the database.
const LIST_LIFETIME: Duration = Duration::from_secs(30);
/// How often the worker tries the addresses at which no member has answered yet.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeResult {
    /// Nothing answers. This does not prove that the member is off.
    Silent,
    /// The member's kernel refuses the connection, or its daemon is starting, stopping or has another certificate.
    DaemonAway,
    /// The member's daemon accepts requests.
    DaemonAnswers,
}

/// Probes members at all their known addresses. Dropping it cancels its background requests.
pub(super) struct Prober {
    connector: Connector,
    /// The endpoints from the worker's settings.
    configured: Vec<Endpoint>,
    book: Arc<Mutex<AddressBook>>,
    survey: Mutex<Survey>,
    list_requests: Mutex<BTreeMap<MemberName, ListRequests>>,
}

/// The requests that find out which member answers at an address.
#[derive(Default)]
struct Survey {
    began: Option<Instant>,
    tasks: JoinSet<()>,
}

/// The requests for the member list that were sent to one member, one for each of its addresses.
struct ListRequests {
    /// Each task returns when the list arrived, if it did.
    tasks: JoinSet<Option<Instant>>,
    /// False if the member left the probe just before these requests unanswered.
    is_responsive: bool,
}

impl Prober {
    pub(super) fn new(connector: Connector, configured: Vec<Endpoint>) -> Self {
        Self {
            connector,
            configured,
            book: Arc::default(),
            survey: Mutex::default(),
            list_requests: Mutex::default(),
        }
    }

    /// Records that `member` answered at `address`.
    pub(super) fn record_answer(&self, member: &MemberName, address: &Endpoint) {
        lock(&self.book).record_answer(member, address);
    }

    /// Learns the members' addresses from a member list.
    pub(super) fn record_list(&self, list: &View) {
        let address = |member: &apelora_incus::Member| {
            let address = apelora_incus::endpoint(&member.url).ok()?;
            matches!(address, Endpoint::Https(_)).then(|| (member.name.as_str().into(), address))
        };
        lock(&self.book).set_listed(list.members.iter().filter_map(address).collect());
    }

    /// Finds out in the background which member answers at each address that has not answered yet.
    ///
    /// This must be known before a member fails: a refused connection carries no name.
    pub(super) fn survey(&self) {
        let mut survey = lock(&self.survey);
        if survey.began.is_some_and(|began| began.elapsed() < SURVEY_INTERVAL) {
            return;
        }
        *survey = Survey { began: Some(Instant::now()), tasks: JoinSet::new() };
        let addresses = lock(&self.book).unconfirmed(&self.configured);
        for client in self.clients(addresses) {
            let book = Arc::clone(&self.book);
            survey.tasks.spawn(async move { drop(ask_name(&book, &client, BACKGROUND_TIMEOUT).await) });
        }
    }

    /// Contacts `member` at all its addresses, and waits for at most `limit`.
    pub(super) async fn probe(&self, member: &MemberName, limit: Duration) -> ProbeResult {
        let clients = self.member_clients(member);
        let ask = |client| async move { (client, ask_name(&self.book, client, limit).await) };
        let mut requests: FuturesUnordered<_> = clients.iter().map(ask).collect();
        let mut result = ProbeResult::Silent;
        while let Some((client, answer)) = requests.next().await {
            match answer {
                // The address belongs to another member now.
                Ok(server) if server.name != member.as_str() => {}
                // The daemon may still answer at another address, so the other requests go on.
                Err(err)
                    if (err.is_daemon_away() || err.is_certificate_refused())
                        && self.is_own_address(member, client) =>
                {
                    result = ProbeResult::DaemonAway;
                }
                Err(err) if !err.may_have_been_sent() => {}
                // Anything else is a sign of life, even an error or a timeout: the connection was established.
                _ => return ProbeResult::DaemonAnswers,
            }
        }
        result
    }

    /// Whether `member` has returned the member list since the last call. Asks it again in the background.
    ///
    /// A member that is cut from the cluster lets this request hang, so no pass may wait for it. `answers` says
    /// whether the member has just answered a probe.
    pub(super) fn poll_member_list(&self, member: &MemberName, answers: bool) -> bool {
        let mut all = lock(&self.list_requests);
        let mut has_list = false;
        if let Some(requests) = all.get_mut(member) {
            while let Some(joined) = requests.tasks.try_join_next() {
                has_list |= joined.is_ok_and(|at| at.is_some_and(|at| at.elapsed() < LIST_LIFETIME));
            }
            if !has_list && !requests.tasks.is_empty() && requests.is_responsive == answers {
                return false;
            }
            // If the member has fallen silent since, its list is outdated.
            has_list &= answers || !requests.is_responsive;
        }
        all.insert(member.clone(), self.request_list(member, answers));
        has_list
    }

    /// Sets which members are not listed as alive. New ones are asked for the member list at once.
    pub(super) fn set_away(&self, members: &BTreeSet<MemberName>) {
        let mut all = lock(&self.list_requests);
        all.retain(|member, _| members.contains(member));
        for member in members {
            all.entry(member.clone()).or_insert_with(|| self.request_list(member, true));
        }
    }

    fn request_list(&self, member: &MemberName, is_responsive: bool) -> ListRequests {
        let mut tasks = JoinSet::new();
        for client in self.member_clients(member) {
            let member = member.clone();
            tasks.spawn(async move {
                let list = client.view(Instant::now() + BACKGROUND_TIMEOUT).await;
                list.is_ok_and(|list| list.server.name == member.as_str()).then(Instant::now)
            });
        }
        ListRequests { tasks, is_responsive }
    }

    fn is_own_address(&self, member: &MemberName, client: &Client) -> bool {
        lock(&self.book).is_own_address(member, client.endpoint())
    }

    fn member_clients(&self, member: &MemberName) -> Vec<Client> {
        let addresses = lock(&self.book).addresses(member);
        self.clients(addresses)
    }

    fn clients(&self, addresses: Vec<Endpoint>) -> Vec<Client> {
        addresses.into_iter().map(|address| self.connector.client(address)).collect()
    }
}

/// Asks the daemon at the client's address for its name, and records the answer in `book`.
async fn ask_name(
    book: &Mutex<AddressBook>,
    client: &Client,
    limit: Duration,
) -> Result<ServerInfo, IncusError> {
    let answer = client.server(Instant::now() + limit).await;
    match &answer {
        Ok(server) => lock(book).record_answer(&server.name.as_str().into(), client.endpoint()),
        // Incus does not tell its name to a client without a certificate.
        Err(err) if err.refusal().is_some() => lock(book).record_unnamed_answer(client.endpoint()),
        Err(_) => {}
    }
    answer
}
