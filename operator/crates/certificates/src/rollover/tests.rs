//! Changes of authorities over simulated years, with clients that read their authorities once.

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyUsagePurpose};

use super::*;
use crate::issue::{common_name, encoded, limit};
use crate::{new_authority, next_authority};

const DAY: u64 = 24 * 3600;
const LIFETIME: u64 = 90 * DAY;
const START: u64 = 1_800_000_000;

fn period(now_s: u64, lifetime_s: u64) -> Period {
    Period { now_s, lifetime_s }
}

fn authority(name: &str) -> KeyPair {
    new_authority(name, period(START, 40 * LIFETIME)).expect("an authority")
}

/// An authority that cannot sign another one, as the first versions of the operator created them.
fn constrained_authority() -> KeyPair {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name("constrained");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    limit(&mut params, period(START, 40 * LIFETIME));
    let key = rcgen::KeyPair::generate().expect("a key");
    encoded(&params.self_signed(&key).expect("a certificate"), &key)
}

fn subject(names: &[&str]) -> Subject {
    Subject {
        common_name: "orders".to_owned(),
        names: names.iter().map(|name| (*name).to_owned()).collect(),
    }
}

/// The Secrets of a cluster, and the operator's passes over them.
struct Cluster {
    now_s: u64,
    lifetime_s: u64,
    authority: KeyPair,
    /// `ca.crt` and the certificates of members and client, if a user provides them.
    given: Option<(String, KeyPair, KeyPair)>,
    subject: Subject,
    clients_restarted_s: u64,
    server: Option<Content>,
    client: Option<Content>,
    rollover: Option<Rollover>,
}

impl Cluster {
    fn new(authority: KeyPair) -> Self {
        let mut cluster = Self {
            now_s: START,
            lifetime_s: LIFETIME,
            authority,
            given: None,
            subject: subject(&["a.example", "10.0.0.7", "FD00:0::7"]),
            clients_restarted_s: 0,
            server: None,
            client: None,
            rollover: None,
        };
        cluster.pass(0);
        cluster
    }

    /// A cluster with certificates of a user that are valid for a year.
    fn given_by(authority: &KeyPair) -> Self {
        let mut cluster = Self::new(authority.clone());
        cluster.server = None;
        cluster.client = None;
        cluster.give(authority, &authority.certificate);
        cluster
    }

    fn give(&mut self, authority: &KeyPair, authorities: &str) {
        let period = period(self.now_s, 365 * DAY);
        let pair = |subject: &Subject| issue(authority, subject, period).expect("a certificate");
        let server = pair(&self.subject);
        let client = pair(&subject(&[]));
        self.given = Some((authorities.to_owned(), server, client));
        self.pass(0);
    }

    fn next_authority(&mut self, is_deleted: bool) {
        let old = Some(&self.authority);
        let (current, deleted) = if is_deleted { (None, old) } else { (old, None) };
        let name = format!("ca {}", self.now_s);
        let period = period(self.now_s, self.lifetime_s.saturating_mul(40));
        if let Some(new) = next_authority(current, deleted, &name, period).expect("valid") {
            self.authority = new;
        }
    }

    fn delete_authority(&mut self) {
        self.next_authority(true);
        self.pass(0);
    }

    fn pass(&mut self, after_s: u64) {
        self.now_s += after_s;
        self.next_authority(false);
        let authority = &self.authority;
        let of_client = subject(&[]);
        let own = first_certificate(&authority.certificate).expect("a certificate");
        let issued = |subject| Leaf::Issued { authority, subject };
        let (authorities, leaf, client_leaf) = match &self.given {
            Some((all, server, client)) => (all, Leaf::Given(server), Leaf::Given(client)),
            None => (&own, issued(&self.subject), issued(&of_client)),
        };
        let pair = self.client.as_ref().map(|client| &client.pair);
        let in_use: Vec<&str> = pair.iter().map(|pair| &*pair.certificate).collect();
        let mut source = Source {
            authorities,
            is_partial: false,
            leaf,
            lifetime_s: self.lifetime_s,
            required_names: &self.subject.names[..1],
            client_certificates: &in_use,
            clients_restarted_s: self.clients_restarted_s,
        };
        let next = next_content(self.server.as_ref(), &source, self.now_s).expect("valid");
        source.leaf = client_leaf;
        let client = next_client_content(pair, &next.content, &source, self.now_s);
        self.client = Some(client.expect("valid"));
        self.server = Some(next.content);
        self.rollover = next.rollover;
        assert!(self.serves(&self.client()), "a new client is locked out");
    }

    fn until_the_authority_is_due(&mut self) {
        let first = self.authority.clone();
        self.pass(40 * LIFETIME / 3 * 2 - DAY);
        assert_eq!(self.authority, first);
        self.pass(DAY);
        assert_ne!(self.authority, first);
    }

    fn server(&self) -> Content {
        self.server.clone().expect("a pass has written it")
    }

    fn client(&self) -> Content {
        self.client.clone().expect("a pass has written it")
    }

    fn rollover(&self) -> Rollover {
        self.rollover.expect("the authority is being replaced")
    }

    fn trusted(&self) -> usize {
        parse(&self.server().authorities).len()
    }

    /// Whether a client with these files and the members accept each other.
    fn serves(&self, client: &Content) -> bool {
        let server = self.server();
        let now_s = self.now_s;
        let names = &self.subject.names[..1];
        check(&server.pair, &client.authorities, names, now_s).is_ok()
            && check(&client.pair, &server.authorities, &[], now_s).is_ok()
    }

    /// Like a Go client, which reads its certificate for each connection.
    fn serves_client_of(&self, authorities: &str) -> bool {
        let mut client = self.client();
        client.authorities = authorities.to_owned();
        self.serves(&client)
    }

    /// Lets the time pass until the date in the status. Returns that date.
    fn serve_until_the_restart(&mut self, authorities: &str) -> u64 {
        let restart_by_s = self.rollover().restart_by_s.expect("a date");
        // The steps of the change, two renewals, and the last weeks.
        let first = [1, SPREAD_MAX_S, DAY, 31 * DAY, 62 * DAY, 93 * DAY, 124 * DAY];
        let last = [70 * DAY, 35 * DAY, DAY, 1].map(|left_s| restart_by_s - left_s);
        for time_s in first.map(|after_s| self.now_s + after_s).into_iter().chain(last) {
            if time_s <= self.now_s || time_s >= restart_by_s {
                continue;
            }
            self.pass(time_s - self.now_s);
            let day = (self.now_s - START) / DAY;
            assert!(self.serves_client_of(authorities), "on day {day}");
            assert_eq!(self.rollover().restart_by_s, Some(restart_by_s));
        }
        self.pass(2);
        restart_by_s
    }
}

#[test]
fn a_certificate_is_renewed_after_two_thirds_of_its_lifetime() {
    let mut cluster = Cluster::new(authority("a"));
    let first = cluster.server();
    let until_s = usable_until_s(&first.pair.certificate, &first.authorities);
    assert_eq!(until_s, Ok(START + LIFETIME));
    cluster.pass(59 * DAY);
    assert_eq!(cluster.server(), first);
    cluster.pass(DAY);
    let renewed = cluster.server();
    assert_eq!(renewed.authorities, first.authorities);
    assert_ne!(renewed.pair, first.pair);
    cluster.pass(DAY);
    assert_eq!((cluster.server(), cluster.rollover), (renewed, None));
}

#[test]
fn changed_names_need_a_new_certificate() {
    let mut cluster = Cluster::new(authority("a"));
    cluster.subject.names.push("b.example".to_owned());
    cluster.pass(1);
    let names = Parsed::first(&cluster.server().pair.certificate).map(|parsed| parsed.names());
    assert!(names.expect("a certificate").contains("b.example"));
}

#[test]
fn after_the_automatic_replacement_clients_work_until_their_authority_expires() {
    for first in [authority("a"), constrained_authority()] {
        let mut cluster = Cluster::new(first.clone());
        cluster.until_the_authority_is_due();
        let restart_by_s = cluster.serve_until_the_restart(&first.certificate);
        assert_eq!(restart_by_s, START + 40 * LIFETIME);
        assert_eq!((cluster.trusted(), cluster.rollover), (1, None));
    }
}

#[test]
fn a_deleted_authority_signs_its_successor_and_is_trusted_for_one_more_lifetime() {
    let mut cluster = Cluster::new(authority("a"));
    let old_server = cluster.server();
    let old_client = cluster.client();
    cluster.pass(DAY);
    cluster.delete_authority();
    cluster.pass(SPREAD_MAX_S - 1);
    assert_eq!(cluster.trusted(), 2);
    assert_eq!(cluster.server().pair, old_server.pair);
    assert_eq!(cluster.client().pair, old_client.pair);
    cluster.pass(1);
    let new = first_certificate(&cluster.authority.certificate).expect("a certificate");
    assert!(cluster.serves_client_of(&new) && cluster.serves(&old_client));
    assert!(!cluster.rollover().keeps_certificate);

    // A renewal in between does not extend the trust in the old authority.
    cluster.pass(70 * DAY);
    cluster.pass(20 * DAY - 1);
    assert_eq!(cluster.trusted(), 2);
    cluster.pass(1);
    assert_eq!(cluster.trusted(), 1);

    // Clients of the first authority also survive the next change, to one that expires sooner.
    cluster.lifetime_s = 60 * DAY;
    cluster.delete_authority();
    cluster.lifetime_s = LIFETIME;
    cluster.pass(DAY);
    cluster.delete_authority();
    let second_until_s = cluster.serve_until_the_restart(&old_client.authorities);
    assert!(second_until_s < START + 40 * LIFETIME);
    let restart_by_s = cluster.serve_until_the_restart(&old_client.authorities);
    assert_eq!(restart_by_s, START + 40 * LIFETIME);
}

#[test]
fn without_a_cross_certificate_members_keep_theirs_until_the_date_in_the_status() {
    for is_renewed in [false, true] {
        let mut cluster = Cluster::new(constrained_authority());
        let old_client = cluster.client();
        // Its clients have the constrained certificate also after the authority got another one.
        if is_renewed {
            cluster.until_the_authority_is_due();
        }
        cluster.pass(DAY);
        let old = cluster.server().pair;
        let until_s = Parsed::first(&old.certificate).expect("valid").until_s();
        cluster.delete_authority();
        assert!(cluster.rollover().keeps_certificate);
        let restart_by_s = cluster.serve_until_the_restart(&old_client.authorities);
        assert_eq!(restart_by_s, until_s - MARGIN_MAX_S);
        assert!(!cluster.serves_client_of(&old_client.authorities));
        // Members that have not read the new certificate yet still reach the others.
        let authorities = cluster.server().authorities;
        let now_s = cluster.now_s;
        assert!(leads_to(&old.certificate, &authorities, now_s));
        cluster.pass(50 * DAY);
        cluster.pass(50 * DAY);
        assert_eq!(cluster.trusted(), 1);
    }
}

#[test]
fn clients_with_certificates_of_a_user_work_until_these_expire() {
    // cert-manager gives a renewed authority a new key and the same name.
    for (name, is_bundle) in [("b", false), ("b", true), ("a", false)] {
        let old = authority("a");
        let new = authority(name);
        let mut cluster = Cluster::given_by(&old);
        let old_client = cluster.client();
        let both = [&*old.certificate, &new.certificate, &new.certificate].concat();
        cluster.give(&new, if is_bundle { &both } else { &new.certificate });
        cluster.pass(300 * DAY);
        assert!(cluster.serves(&old_client));
        assert_ne!(cluster.client().pair, old_client.pair);
        let restart_by_s = cluster.serve_until_the_restart(&old_client.authorities);
        assert_eq!(restart_by_s, START + 365 * DAY - MARGIN_MAX_S);
        assert!(cluster.serves_client_of(&new.certificate));
    }
}

#[test]
fn a_confirmed_restart_of_the_clients_completes_the_change() {
    let old = authority("a");
    let new = authority("b");
    let mut cluster = Cluster::given_by(&old);
    let old_client = cluster.client();
    cluster.give(&new, &new.certificate);
    let complete_s = cluster.rollover().complete_s;
    for too_early_or_late in [1, complete_s - 1, START + 9 * DAY, u64::MAX] {
        cluster.clients_restarted_s = too_early_or_late;
        cluster.pass(DAY);
        assert!(cluster.serves(&old_client));
    }
    cluster.clients_restarted_s = complete_s;
    cluster.pass(0);
    assert!(cluster.serves_client_of(&new.certificate));
    cluster.pass(SPREAD_MAX_S - 1);
    assert_eq!(cluster.trusted(), 2);
    cluster.pass(1);
    assert_eq!((cluster.trusted(), cluster.rollover), (1, None));
}

#[test]
fn without_the_secret_of_the_members_the_old_authority_ends_at_once() {
    let mut cluster = Cluster::new(authority("a"));
    let old_client = cluster.client();
    cluster.delete_authority();
    cluster.server = None;
    cluster.pass(1);
    assert_eq!((cluster.trusted(), cluster.rollover), (1, None));
    assert!(!cluster.serves(&old_client));
}

/// Earlier versions recorded only when an authority was added.
#[test]
fn a_change_that_an_earlier_version_began_is_continued() {
    for is_used in [false, true] {
        let old = constrained_authority();
        let new = authority("b");
        let mut cluster = Cluster::new(old.clone());
        let mut server =
            if is_used { Cluster::new(new.clone()).server() } else { cluster.server() };
        server.authorities = [&*new.certificate, &old.certificate].concat();
        server.extended_s = START;
        cluster.server = Some(server.clone());
        cluster.authority = new;
        cluster.pass(DAY);
        assert_eq!(cluster.server().pair, server.pair);
        assert_eq!(cluster.rollover().keeps_certificate, !is_used);
        cluster.pass(83 * DAY);
        cluster.pass(6 * DAY + SPREAD_MAX_S - 1);
        assert_eq!(cluster.trusted(), 2);
        cluster.pass(1);
        assert_eq!((cluster.trusted(), cluster.rollover), (1, None));
    }
}

#[test]
fn an_unusable_secret_is_repaired_at_once() {
    let damages: [fn(&mut Content); 5] = [
        |content| content.pair.key = authority("another key").key,
        |content| content.pair.certificate = "text".to_owned(),
        |content| content.authorities = "text".to_owned(),
        |content| content.authorities += &to_pem([&vec![1, 2, 3]]),
        |content| content.pair = Cluster::new(authority("b")).server().pair,
    ];
    for damage in damages {
        let mut cluster = Cluster::new(authority("a"));
        cluster.delete_authority();
        cluster.server.iter_mut().for_each(damage);
        cluster.client.iter_mut().for_each(damage);
        cluster.pass(1);
        assert_eq!(check_authorities(&cluster.server().authorities), Ok(()));
    }
    // So is one that has expired.
    Cluster::new(authority("a")).pass(50 * LIFETIME);
}

#[test]
fn extreme_times_neither_overflow_nor_stop_renewals() {
    for extreme in [START + 1000 * LIFETIME, i64::MAX as u64, u64::MAX] {
        let mut cluster = Cluster::new(authority("a"));
        let first = cluster.server().pair;
        for content in cluster.server.iter_mut().chain(&mut cluster.client) {
            content.extended_s = extreme;
            content.trusted_until_s = extreme;
        }
        cluster.pass(61 * DAY);
        cluster.pass(SPREAD_MAX_S);
        assert_ne!(cluster.server().pair, first);

        cluster.lifetime_s = extreme;
        cluster.delete_authority();
        cluster.pass(DAY);
        cluster.delete_authority();
        cluster.pass(DAY);
    }
}
