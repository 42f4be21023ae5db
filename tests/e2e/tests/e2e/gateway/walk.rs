//! A sequence of generated requests, during which both members keep the same state.

use ::fuzz::{SeededRng, pick};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use serde_json::{Value, json};

use super::bodies::{Generator, State, Style};
use super::envelopes;
use super::pair::Pair;
use super::response::{Response, is_chosen_by};
use super::wire::{Framing, Request};

/// Over HTTP/1, etcd drops what it has not read of a body when it sends the first response. Its first
/// read has this size.
const FIRST_READ_BYTES: usize = 512;

/// Every path of etcd's gateway, with its method.
pub(super) fn routes() -> Vec<(&'static str, MethodDescriptor)> {
    let pool = DescriptorPool::decode(api::DESCRIPTORS).unwrap();
    let lines = include_str!("../../../testdata/gateway-paths.txt").lines();
    let route = |line: &'static str| {
        let [path, service, name] = line.split(' ').collect::<Vec<_>>().try_into().unwrap();
        let service = pool.get_service_by_name(service).unwrap();
        let method = service.methods().find(|method| method.name() == name);
        (path, method.unwrap())
    };
    lines.filter(|line| !line.starts_with('#')).map(route).collect()
}

/// What a walk varies, in addition to methods and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Json,
    Http,
    Tokens,
}

pub(super) struct Walk {
    pub pair: Pair,
    subject: Subject,
    rng: SeededRng,
    state: State,
    routes: Vec<(&'static str, MethodDescriptor)>,
}

impl Walk {
    pub(super) fn new(pair: Pair, subject: Subject, seed: u64) -> Walk {
        let mut routes = routes();
        // Requests with many fields have many spellings.
        for (path, method) in routes.clone() {
            let more = match method.name() {
                "Txn" => 10,
                "Put" | "Range" => 6,
                "LeaseGrant" | "LeaseKeepAlive" | "Watch" | "UserAdd" | "RoleAdd" => 1,
                _ => 0,
            };
            routes.extend(vec![(path, method); more]);
        }
        let mut walk =
            Walk { pair, subject, rng: SeededRng::new(seed), state: State::default(), routes };
        if subject == Subject::Tokens {
            walk.add_users();
            walk.enable_auth();
        }
        walk
    }

    /// Compares the responses to one more request, and returns them.
    pub(super) fn step(&mut self) -> [Response; 2] {
        let request = self.request();
        if matches!(request.path, "/v3/lock/lock" | "/v3/election/campaign") {
            // No key is left for which the call could wait.
            self.prepare("/v3/kv/deleterange", &json!({"key": "AA==", "range_end": "AA=="}));
        }
        if request.path == "/v3/election/proclaim" && !self.state.leader.0.is_empty() {
            // For a missing key and revision 0, only etcd would create the key.
            let key = STANDARD.encode(&self.state.leader.0);
            let is_missing = json!({"key": key, "target": "CREATE"});
            let put = json!({"request_put": {"key": key}});
            self.prepare("/v3/kv/txn", &json!({"compare": [is_missing], "success": [put]}));
        }
        let responses = self.pair.compare(&request);
        if responses.iter().all(|response| response.status == 200) {
            self.follow(request.path, &responses);
        }
        if ["lock", "election", "lease/grant"].iter().any(|part| request.path.contains(part)) {
            self.remove_chosen_lease();
        }
        responses
    }

    fn request(&mut self) -> Request {
        let rng = &mut self.rng;
        let (path, method) = pick(rng, &self.routes);
        let count = if method.is_client_streaming() { *pick(rng, &[1, 1, 2, 4]) } else { 1 };
        let mut generator = Generator {
            style: match self.subject {
                Subject::Json => {
                    *pick(rng, &[Style::Usual, Style::Odd, Style::Hostile, Style::Hostile])
                }
                Subject::Http | Subject::Tokens => Style::Usual,
            },
            // An unknown action of an alarm crashes etcd; another URL or version changes the cluster;
            // a proclamation for another key may create it only on etcd.
            may_change_values: !matches!(
                method.name(),
                "Alarm" | "Downgrade" | "MemberAdd" | "MemberUpdate" | "Proclaim"
            ),
            // Events of the past would race with the next request.
            may_watch_history: count == 1,
            state: &self.state,
            rng,
        };
        let body: Vec<u8> = (0..count).flat_map(|_| generator.body(&method.input())).collect();
        let mut request = Request::post(path, body);
        envelopes::vary_transport(rng, &mut request);
        if method.is_client_streaming()
            && (request.body.len() > FIRST_READ_BYTES || request.framing != Framing::Whole)
        {
            request = request.http2();
        }
        match self.subject {
            Subject::Json => {}
            Subject::Http => envelopes::vary(rng, &mut request),
            Subject::Tokens => envelopes::add_token(rng, &mut request),
        }
        request
    }

    /// Notes what a successful call has changed, and undoes what would make the members differ or
    /// most calls fail.
    fn follow(&mut self, path: &str, responses: &[Response; 2]) {
        let etcd = &responses[0].json();
        self.state.revision = self.state.revision.max(number(&etcd["header"]["revision"]));
        match path {
            // It would expire at different moments, and may have expired already.
            "/v3/lease/grant" if number(&etcd["TTL"]) < 3600 => {
                self.pair.set("$lease", responses, "/ID");
                self.pair.send(&as_root("/v3/lease/revoke", &json!({"ID": "$lease"})));
            }
            "/v3/election/campaign" if !is_chosen(etcd, &etcd["leader"]["lease"]) => {
                let key = etcd["leader"]["key"].as_str().unwrap_or_default();
                self.state.leader = (STANDARD.decode(key).unwrap(), number(&etcd["leader"]["rev"]));
            }
            "/v3/maintenance/alarm" if etcd["alarms"].is_array() => {
                let active = self.prepare("/v3/maintenance/alarm", &json!({}))[0].json();
                for mut alarm in active["alarms"].as_array().cloned().unwrap_or_default() {
                    alarm["action"] = "DEACTIVATE".into();
                    self.prepare("/v3/maintenance/alarm", &alarm);
                }
            }
            "/v3/auth/role/grant" => self.revoke_later_permissions(),
            "/v3/auth/disable" if self.subject == Subject::Tokens => self.enable_auth(),
            _ => {}
        }
    }

    /// Leaves each role one permission for a key: only Quorate replaces a later one at its next grant.
    fn revoke_later_permissions(&mut self) {
        let list = self.prepare("/v3/auth/role/list", &json!({}))[0].json();
        for role in list["roles"].as_array().into_iter().flatten() {
            let got = self.prepare("/v3/auth/role/get", &json!({"role": role}))[0].json();
            for pair in got["perm"].as_array().map_or(&[][..], Vec::as_slice).windows(2) {
                let later = &pair[1];
                if later["key"] == pair[0]["key"] {
                    let range =
                        json!({"role": role, "key": later["key"], "range_end": later["range_end"]});
                    self.prepare("/v3/auth/role/revoke", &range);
                }
            }
        }
    }

    /// A call without the ID of a lease gets one that its member chooses. Removes it, also from the
    /// history of the keys.
    fn remove_chosen_lease(&mut self) {
        fn chosen(list: &Value) -> Option<&Value> {
            let mut ids = list["leases"].as_array()?.iter().map(|lease| &lease["ID"]);
            ids.find(|id| is_chosen(list, id))
        }
        let lists = self.prepare("/v3/lease/leases", &json!({}));
        if chosen(&lists[0].json()).is_none() {
            return;
        }
        self.pair.set_with("$lease", &lists, chosen);
        self.prepare("/v3/lease/revoke", &json!({"ID": "$lease"}));
        let put = self.prepare("/v3/kv/put", &json!({"key": "YQ=="}))[0].json();
        let revision = &put["header"]["revision"];
        self.prepare("/v3/kv/compaction", &json!({"revision": revision, "physical": true}));
        self.state.revision = number(revision);
    }

    /// Generated requests do not name these users and roles.
    fn add_users(&mut self) {
        for name in ["root", "user"] {
            self.prepare("/v3/auth/user/add", &json!({"name": name, "password": "p"}));
            self.prepare("/v3/auth/role/add", &json!({"name": name}));
            self.prepare("/v3/auth/user/grant", &json!({"user": name, "role": name}));
        }
        let permission = json!({"permType": "READWRITE", "key": "YQ==", "range_end": "bQ=="});
        self.prepare("/v3/auth/role/grant", &json!({"name": "user", "perm": permission}));
    }

    fn enable_auth(&mut self) {
        self.pair.succeed(&Request::post("/v3/auth/enable", ""));
        for variable in ["$root", "$user"] {
            let login = json!({"name": variable[1..], "password": "p"}).to_string();
            let responses = self.pair.succeed(&Request::post("/v3/auth/authenticate", login));
            self.pair.set(variable, &responses, "/token");
        }
    }

    fn prepare(&mut self, path: &'static str, body: &Value) -> [Response; 2] {
        self.pair.succeed(&as_root(path, body))
    }
}

/// Without auth, the token is ignored.
fn as_root(path: &'static str, body: &Value) -> Request {
    Request::post(path, body.to_string()).with("authorization", "$root")
}

fn is_chosen(response: &Value, lease: &Value) -> bool {
    is_chosen_by(number(&response["header"]["member_id"]) as u64, number(lease) as u64)
}

/// A 64-bit integer of a response, which omits 0.
fn number(value: &Value) -> i128 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}
