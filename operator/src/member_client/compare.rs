//! Compares the data and the member lists of the voters, and checks that they reach all members.

use api::etcdserverpb as pb;

use super::{CALL, Error, LONG_CALL, Members, answer, bounded, digest};

/// A voter, and a client URL at which it has answered.
pub(crate) struct Voter {
    pub name: String,
    pub id: u64,
    pub url: String,
}

struct Reported {
    id: u64,
    digest: String,
    hash: pb::HashKvResponse,
    /// The name and the peer URLs of a member that it cannot reach.
    unreached: Option<String>,
}

impl Members {
    /// `revision` must be one that all voters have applied.
    ///
    /// # Errors
    /// The first difference, or why a voter could not be compared.
    pub(crate) async fn compare(
        &self,
        voters: &[Voter],
        revision: i64,
        digest: &str,
    ) -> Result<(), String> {
        // etcd applies no write while it hashes, so the voters take turns.
        let mut reports = Vec::new();
        for voter in voters {
            let report = self.logged_in(&voter.url, || self.report(&voter.url, revision));
            let report = report.await;
            reports.push((voter, report.map_err(|error| format!("{}: {error}", voter.name))?));
        }
        difference(&reports, revision, digest).map_or(Ok(()), Err)
    }

    async fn report(&self, url: &str, revision: i64) -> Result<Reported, Error> {
        let request = bounded(pb::MemberListRequest { linearizable: false }, CALL);
        let list = answer("member list", CALL, self.cluster(url)?.member_list(request)).await?;
        let request = bounded(pb::HashKvRequest { revision }, LONG_CALL);
        let hash = answer("hash", LONG_CALL, self.maintenance(url)?.hash_kv(request)).await?;
        let inactive = self.unreached_peers(url).await;
        let unreached = list.members.iter().find(|member| inactive.contains(&member.id));
        Ok(Reported {
            unreached: unreached
                .map(|member| format!("{} at {}", member.name, member.peer_urls.join(", "))),
            id: hash.header.as_ref().map_or(0, |header| header.member_id),
            digest: digest(&list.members),
            hash,
        })
    }
}

fn difference(reports: &[(&Voter, Reported)], revision: i64, digest: &str) -> Option<String> {
    let (first, expected) = reports.first()?;
    reports.iter().find_map(|(voter, report)| {
        let name = &voter.name;
let first = &first.name;
let hash = &report.hash;
        if report.id != voter.id {
            Some(format!(
                "{} is not always {name}; add a URL of each member to spec.migration.from.endpoints",
                voter.url
            ))
        } else if let Some(peer) = &report.unreached {
            Some(format!(
                "{name} does not reach {peer}; if that lasts, check its DNS, its route there, and \
                 the NetworkPolicies of both sides"
            ))
        } else if report.digest != digest {
            Some(format!(
                "{name} has another member list than the leader; if that lasts, replace that member"
            ))
        } else if hash.compact_revision != expected.hash.compact_revision {
            Some(format!("a compaction has run between the hashes of {first} and {name}"))
        } else if hash.hash != expected.hash.hash {
            Some(format!(
                "at revision {revision}, {first} has the hash {} and {name} has {}; find the member \
                 whose data differs with `etcdctl endpoint hashkv --cluster`, and remove it, or set \
                 spec.migration.rollback",
                expected.hash.hash, hash.hash
            ))
        } else {
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_hash_list_compaction_or_member_is_a_difference() {
        let voter = |id| Voter { name: format!("m{id}"), id, url: String::new() };
        let report = |id, digest: &str, compact_revision, hash| Reported {
            id,
            unreached: None,
            digest: digest.to_owned(),
            hash: pb::HashKvResponse { hash, compact_revision, ..pb::HashKvResponse::default() },
        };
        let a = voter(1);
        let b = voter(2);
        let with = |second| difference(&[(&a, report(1, "d", 5, 7)), (&b, second)], 9, "d");
        assert_eq!(with(report(2, "d", 5, 7)), None);
        for (second, text) in [
            (report(2, "d", 5, 8), "m1 has the hash 7 and m2 has 8"),
            (report(2, "e", 5, 7), "m2 has another member list"),
            (report(2, "d", 6, 8), "a compaction"),
            (
                Reported { unreached: Some("m3".into()), ..report(2, "d", 5, 7) },
                "m2 does not reach m3",
            ),
            (report(1, "d", 5, 7), "is not always m2"),
        ] {
            assert!(with(second).unwrap().contains(text), "{text}");
        }
    }
}
