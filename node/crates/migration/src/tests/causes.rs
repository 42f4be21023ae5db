//! Findings with one code, whose next steps differ by their causes.

use super::*;

/// Clients need a certificate, and the new member fits.
pub(super) fn with_client_tls(observed: &mut Observed) -> &mut PortTls {
    let tls = PortTls {
        client_authorities: Some(vec!["ca".to_owned()]),
        trust: Trust::Kept,
        ..PortTls::default()
    };
    let url = listed(1).client_urls.remove(0);
    observed.client_ports = vec![ClientPort { url, accepts_plaintext: false, tls: Some(tls) }];
    observed.new_client_port = Some(NewClientPort {
        urls: vec!["https://0.0.0.0:2379".to_owned()],
        requires_certificate: true,
        identifies_by_certificate: true,
        names: (1..=3).map(|id| format!("10.0.0.{id}")).collect(),
    });
    observed.client_ports[0].tls.as_mut().unwrap()
}

impl Observed {
    fn tls(&mut self) -> &mut PortTls {
        self.client_ports[0].tls.as_mut().unwrap()
    }

    fn new_port(&mut self) -> &mut NewClientPort {
        self.new_client_port.as_mut().unwrap()
    }

    fn reject(&mut self, rejection: Rejection) {
        self.access = Access::Rejected;
        self.rejection = Some(rejection);
    }

    fn lose_third(&mut self) {
        self.endpoints[2].answer = refused();
        self.peers[2].reply = PeerReply::Unreachable("refused".into());
    }
}

/// A change, the code and the cause of each blocker, and a part of the first next step.
type Case = (fn(&mut Observed), &'static str, &'static str);

#[rustfmt::skip]
const CASES: &[Case] = &[
    (|_| {}, "", ""),
    (|seen| seen.client_ports[0].accepts_plaintext = true, "clients_refused/plaintext", "with http to"),
    (|seen| { seen.client_ports[0].accepts_plaintext = true; seen.new_port().urls.push("http://127.0.0.1:2379".into()) }, "clients_refused/plaintext", ""),
    (|seen| { seen.client_ports[0].accepts_plaintext = true; seen.new_port().urls.push("http://0.0.0.0:2379".into()) }, "", ""),
    (|seen| seen.client_ports.push(ClientPort { url: "http://other:1".into(), accepts_plaintext: true, tls: None }), "", ""),
    (|seen| seen.new_port().urls = vec!["http://0.0.0.0:2379".into()], "clients_refused/tls", "with https to"),
    (|seen| seen.client_ports[0].tls = None, "clients_refused/", "check again"),
    (|seen| seen.tls().client_authorities = None, "clients_refused/no_certificate", "remove its --trusted-ca-file"),
    (|seen| { seen.tls().client_authorities = None; seen.new_port().requires_certificate = false }, "", ""),
    (|seen| seen.new_port().identifies_by_certificate = false, "", ""),
    (|seen| { seen.login(None); seen.new_port().identifies_by_certificate = false }, "clients_refused/certificate_user", "--client-cert-auth"),
    (|seen| seen.tls().lost_authorities.push("apps".into()), "clients_refused/client_authority", "add the authorities"),
    (|seen| seen.tls().trust = Trust::Lost("ca".into(), "unknown".into()), "clients_refused/server_authority", "of that authority"),
    (|seen| seen.tls().lost_names.push("etcd".into()), "clients_refused/server_name", "--client-names"),
    (|seen| { seen.tls().lost_names.push("etcd".into()); seen.tls().is_automatic = true }, "", ""),
    (|seen| { seen.endpoints[0].answer = refused(); seen.tls().is_automatic = true }, "no_answer/auto_tls", "--insecure-skip-tls-verify"),
    (|seen| seen.all(|status| status.members.clear()), "no_answer/learner", "a voter"),
    (|seen| seen.reject(Rejection::PaddedPassword), "credentials_rejected/padded_password", "remove"),
    (|seen| seen.reject(Rejection::PasswordlessUser), "credentials_rejected/passwordless_user", "--cert"),
    (|seen| seen.login(None).is_root = false, "root_required/", "common name"),
    (|seen| seen.lose_third(), "member_unreachable/", "member remove 3"),
    (|seen| { seen.lose_third(); seen.status(0).connected.push(MemberId(3)) }, "member_unreachable/running", "add an endpoint"),
    (|seen| seen.endpoints[2].answer = refused(), "member_unreachable/running", "add an endpoint"),
    (|seen| { seen.lose_third(); seen.all_answering(|status| status.members[2].client_urls = listed(1).client_urls) }, "member_unreachable/shared_url", "for each member"),
    (|seen| { seen.peers[0].untrusted = Some("unknown".into()); seen.peers[0].not_after_s = None }, "peer_untrusted/auto_tls", "--peer-auto-tls"),
    (|seen| { seen.peers[0].url = "https://localhost:2380".into(); seen.peers[0].reply = PeerReply::Unreachable("refused".into()); seen.all(|status| status.members[0].peer_urls = vec!["https://localhost:2380".into()]) }, "peer_unreachable/local_url", "etcdctl member update 1"),
    (|seen| seen.all(|status| status.members[2].name = "m1".into()), "name_in_use/repeated_name", "restart them"),
];

impl Observed {
    fn all_answering(&mut self, change: impl Fn(&mut Status)) {
        let answers = self.endpoints.iter_mut();
        answers.filter_map(|endpoint| endpoint.answer.as_mut().ok()).for_each(change);
    }
}

#[test]
fn each_cause_has_its_own_next_step() {
    for (number, (change, expected, part)) in CASES.iter().enumerate() {
        let mut observed = healthy(3);
        with_client_tls(&mut observed);
        change(&mut observed);
        let mut blockers = assess(&observed, Some(Method::Join)).findings;
        blockers.retain(|finding| finding.blocks(Method::Join));
        let names = blockers.iter().map(|finding| {
            format!("{}/{}", finding.code.as_str(), finding.cause.map_or("", Cause::as_str))
        });
        assert_eq!(names.collect::<Vec<_>>().join(" "), *expected, "case {number}");
        for finding in &blockers {
            let next_step = &finding.next_step;
            assert!(next_step.contains(part), "case {number}: {next_step}");
            // A member that runs is never to be removed.
            assert!(finding.cause.is_none() || !next_step.contains("member remove"), "{next_step}");
        }
    }
}
