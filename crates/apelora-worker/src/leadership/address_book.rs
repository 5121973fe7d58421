//! Remembers which member answers at which address.

use std::collections::{BTreeMap, BTreeSet};

use apelora_fencing::MemberName;
use apelora_http::Endpoint;

/// The members' addresses, learned from member lists and from the members' own responses.
#[derive(Debug, Default)]
pub(super) struct AddressBook {
    /// Each member's address according to the latest member list.
    listed: BTreeMap<MemberName, Endpoint>,
    /// Each address that has answered, with the members that answered there.
    responders: Vec<(Endpoint, BTreeSet<MemberName>)>,
}

impl AddressBook {
    /// Replaces the listed addresses. Forgets members that have left, and addresses that were given up.
    pub(super) fn set_listed(&mut self, listed: BTreeMap<MemberName, Endpoint>) {
        let before = std::mem::replace(&mut self.listed, listed);
        self.responders.retain_mut(|(address, members)| {
            members.retain(|member| {
                let now = self.listed.get(member);
                now == Some(address) || (now.is_some() && before.get(member) != Some(address))
            });
            !members.is_empty()
        });
    }

    /// Records that `member` answered at `address`.
    pub(super) fn record_answer(&mut self, member: &MemberName, address: &Endpoint) {
        match self.responders.iter_mut().find(|(known, _)| known == address) {
            Some((_, members)) => drop(members.insert(member.clone())),
            None => self.responders.push((address.clone(), BTreeSet::from([member.clone()]))),
        }
    }

    /// Records an answer without a name. It counts only at an address that the cluster lists for a member.
    pub(super) fn record_unnamed_answer(&mut self, address: &Endpoint) {
        if let Some((member, _)) = self.listed.iter().find(|(_, listed)| *listed == address) {
            self.record_answer(&member.clone(), address);
        }
    }

    /// The addresses at which `member` is listed or has answered.
    pub(super) fn addresses(&self, member: &MemberName) -> Vec<Endpoint> {
        let listed = self.listed.get(member);
        let answered = self.responders.iter().filter(|(_, members)| members.contains(member));
        let others = answered.map(|(address, _)| address).filter(|address| Some(*address) != listed);
        listed.into_iter().chain(others).cloned().collect()
    }

    /// The listed and the `configured` addresses at which no member has answered yet.
    pub(super) fn unconfirmed(&self, configured: &[Endpoint]) -> Vec<Endpoint> {
        let unlisted =
            configured.iter().filter(|address| self.listed.values().all(|other| other != *address));
        let all = self.listed.values().chain(unlisted);
        all.filter(|address| self.responders_at(address).is_none()).cloned().collect()
    }

    /// Whether a failure at `address` comes from the host of `member`.
    ///
    /// An address at which several members have answered is a proxy or a floating address. An address at which
    /// nobody has answered may be behind a firewall, unless the other members' listed addresses are not.
    pub(super) fn is_own_address(&self, member: &MemberName, address: &Endpoint) -> bool {
        if matches!(address, Endpoint::Unix(_)) {
            return false;
        }
        match self.responders_at(address) {
            Some(members) => members.iter().eq([member]),
            None => {
                self.listed.get(member) == Some(address)
                    && self.listed.values().any(|other| self.responders_at(other).is_some())
            }
        }
    }

    fn responders_at(&self, address: &Endpoint) -> Option<&BTreeSet<MemberName>> {
        self.responders.iter().find(|(known, _)| known == address).map(|(_, members)| members)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn address(host: &str) -> Endpoint {
        Endpoint::https(host).unwrap()
    }

    fn listed(members: &[(&str, &str)]) -> BTreeMap<MemberName, Endpoint> {
        members.iter().map(|(member, host)| ((*member).into(), address(host))).collect()
    }

    fn book() -> AddressBook {
        let mut book = AddressBook::default();
        book.set_listed(listed(&[("s1", "one"), ("s2", "two")]));
        book
    }

    #[test]
    fn a_listed_address_may_be_behind_a_firewall_until_one_has_answered() {
        let mut book = book();
        book.record_answer(&"s1".into(), &address("management"));
        assert!(!book.is_own_address(&"s2".into(), &address("two")));
        assert_eq!(
            book.unconfirmed(&[address("management"), address("one")]),
            [address("one"), address("two")]
        );
        book.record_unnamed_answer(&address("one"));
        assert!(book.is_own_address(&"s2".into(), &address("two")));
        assert!(!book.is_own_address(&"s2".into(), &address("unknown")));
    }

    #[test]
    fn shared_addresses_and_sockets_belong_to_no_member() {
        let (mut book, socket) = (book(), Endpoint::unix(Path::new("/run/incus")));
        book.record_answer(&"s1".into(), &socket);
        book.record_answer(&"s1".into(), &address("proxy"));
        assert_eq!(book.addresses(&"s1".into()), [address("one"), socket.clone(), address("proxy")]);
        assert!(!book.is_own_address(&"s1".into(), &socket));
        assert!(book.is_own_address(&"s1".into(), &address("proxy")));
        book.record_answer(&"s2".into(), &address("proxy"));
        assert!(!book.is_own_address(&"s1".into(), &address("proxy")));
    }

    #[test]
    fn an_address_can_pass_to_another_member() {
        let mut book = book();
        book.record_answer(&"s1".into(), &address("one"));
        book.record_answer(&"s2".into(), &address("two"));
        book.set_listed(listed(&[("s1", "new"), ("s3", "two")]));
        book.record_answer(&"s3".into(), &address("two"));
        assert_eq!(book.addresses(&"s1".into()), [address("new")]);
        assert!(book.is_own_address(&"s3".into(), &address("two")));
    }
}
