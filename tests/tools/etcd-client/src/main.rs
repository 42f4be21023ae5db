//! Contends for a lock and in an election with the crate etcd-client: `contention URL URL URL`.
//!
//! Each client uses another member. With TLS, `CA_FILE` names the certificate of the authority.

use std::time::Duration;

use etcd_client::{
    Certificate, Client, ConnectOptions, Error, GetOptions, LeaseGrantOptions, LockOptions,
    ObserveStream, ProclaimOptions, ResignOptions, TlsOptions,
};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Longer than any run, so that no lease needs to be kept alive.
const TTL_S: i64 = 600;
const ROUNDS: usize = 10;

type Result<T = ()> = std::result::Result<T, Error>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let options = std::env::var_os("CA_FILE").map(|file| {
        let authority = Certificate::from_pem(std::fs::read(file).expect("CA_FILE is readable"));
        ConnectOptions::new().with_tls(TlsOptions::new().ca_certificate(authority))
    });
    let mut clients = Vec::new();
    for url in std::env::args().skip(1) {
        clients.push(Client::connect([url], options.clone()).await?);
    }
    let clients: [Client; 3] = clients.try_into().ok().expect("three URLs");
    a_lock_protects_a_counter(clients.clone()).await?;
    an_abandoned_call_can_be_repeated(clients.clone()).await?;
    candidates_lead_in_order(clients).await
}

async fn a_lock_protects_a_counter(clients: [Client; 3]) -> Result {
    let mut reader = clients[0].clone();
    reader.put("counter", "", None).await?;
    let tasks = clients.map(|mut client| {
        tokio::spawn(async move {
            let lease = client.lease_grant(TTL_S, None).await?.id();
            for _ in 0..ROUNDS {
                let key = lock(&client, "counting", lease).await.unwrap()?;
                let value = [counter(&mut client).await?, vec![b'x']].concat();
                client.put("counter", value, None).await?;
                client.unlock(key).await?;
            }
            Result::Ok(())
        })
    });
    for task in tasks {
        task.await.unwrap()?;
    }
    assert_eq!(counter(&mut reader).await?.len(), 3 * ROUNDS);

    // The library's default: the member grants the lease.
    let held = reader.lock("counting", None).await?;
    assert_ne!(reader.get(held.key(), None).await?.kvs()[0].lease(), 0);
    Ok(())
}

/// The calls of Mayastor's control plane at its start.
async fn an_abandoned_call_can_be_repeated([mut old, mut new, _]: [Client; 3]) -> Result {
    for id in [0xa, 0xb] {
        let with_id = LeaseGrantOptions::new().with_id(id);
        assert_eq!(old.lease_grant(TTL_S, Some(with_id)).await?.id(), id);
    }
    let held = lock(&old, "agent", 0xa).await.unwrap()?;
    assert_eq!(held, b"agent/a");

    let abandoned = lock(&new, "agent", 0xb);
    wait_for_keys(&mut new, "agent/", 2).await?;
    assert!(!abandoned.is_finished(), "the lock has two holders");
    abandoned.abort();
    wait_for_keys(&mut new, "agent/", 1).await?;

    let repeated = lock(&new, "agent", 0xb);
    wait_for_keys(&mut new, "agent/", 2).await?;
    assert!(!repeated.is_finished(), "the lock has two holders");
    old.lease_revoke(0xa).await?;
    old.unlock(held).await?;
    assert_eq!(repeated.await.unwrap()?, b"agent/b");

    let (mut keeper, mut responses) = new.lease_keep_alive(0xb).await?;
    keeper.keep_alive().await?;
    assert_eq!(responses.message().await?.unwrap().ttl(), TTL_S);
    assert_eq!(new.lease_time_to_live(0xa, None).await?.ttl(), -1);
    Ok(())
}

async fn candidates_lead_in_order([mut first, mut second, mut observer]: [Client; 3]) -> Result {
    let error = observer.leader("office").await.unwrap_err();
    assert_eq!(message(error), "election: no leader");

    let lease = first.lease_grant(TTL_S, None).await?.id();
    let mut won = first.campaign("office", "first", lease).await?;
    let leader = won.take_leader().unwrap();
    assert_eq!((leader.name_str()?, leader.lease()), ("office", lease));
    let mut leaders = observer.observe("office").await?;
    assert_eq!(next(&mut leaders).await?, "first");

    let lease = second.lease_grant(TTL_S, None).await?.id();
    let campaign = tokio::spawn(async move { second.campaign("office", "second", lease).await });
    wait_for_keys(&mut observer, "office/", 2).await?;
    let as_leader = Some(ProclaimOptions::new().with_leader(leader.clone()));
    first.proclaim("still first", as_leader.clone()).await?;
    assert_eq!(next(&mut leaders).await?, "still first");
    assert!(!campaign.is_finished(), "the election has two leaders");

    let resignation = ResignOptions::new().with_leader(leader);
    first.resign(Some(resignation)).await?;
    let successor = campaign.await.unwrap()?.take_leader().unwrap();
    assert_eq!(next(&mut leaders).await?, "second");
    let current = observer.leader("office").await?.take_kv().unwrap();
    assert_eq!(current.key(), successor.key());
    assert_eq!(current.create_revision(), successor.rev());
    let error = first.proclaim("too late", as_leader).await.unwrap_err();
    assert_eq!(message(error), "election: not leader");
    Ok(())
}

/// Starts a call of Lock, whose result is the key.
fn lock(client: &Client, name: &'static str, lease: i64) -> JoinHandle<Result<Vec<u8>>> {
    let mut client = client.clone();
    let options = LockOptions::new().with_lease(lease);
    tokio::spawn(async move { Ok(client.lock(name, Some(options)).await?.key().to_vec()) })
}

async fn counter(client: &mut Client) -> Result<Vec<u8>> {
    Ok(client.get("counter", None).await?.kvs()[0].value().to_vec())
}

async fn wait_for_keys(client: &mut Client, prefix: &str, count: i64) -> Result {
    let options = Some(GetOptions::new().with_prefix());
    let poll = async {
        while client.get(prefix, options.clone()).await?.count() != count {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    timeout(Duration::from_secs(30), poll)
        .await
        .unwrap_or_else(|_| panic!("{prefix} does not have {count} keys"))
}

async fn next(leaders: &mut ObserveStream) -> Result<String> {
    let response = leaders.message().await?.expect("the stream stays open");
    Ok(response.kv().unwrap().value_str()?.to_owned())
}

fn message(error: Error) -> String {
    match error {
        Error::GRpcStatus(status) => status.message().to_owned(),
        other => panic!("expected a gRPC status, got {other}"),
    }
}
