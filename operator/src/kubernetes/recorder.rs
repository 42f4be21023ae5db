//! Stores Events: one for each different text, with a count of its repetitions.
//!
//! kube's recorder compares only reasons, and the note of a stored Event cannot change. It would
//! report the restarts of three members as three restarts of the first.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event as StoredEvent;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::Patch;
use kube::runtime::events::{Event, EventType, Reporter};
use kube::{Api, Client};
use parking_lot::Mutex;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::requests::{MANAGER, merging, posting};

/// Bytes in an Event's note; the API server rejects longer ones.
const NOTE_BYTES_MAX: usize = 1000;

/// An Event repeats an equal one from at most this long ago, as in client-go.
const SERIES_PAUSE_MAX: Duration = Duration::from_secs(6 * 60);

/// Series that are kept, about 200 bytes each. Beyond this the oldest is dropped, and its next
/// repetition is a new Event.
const SERIES_MAX: usize = 4096;

pub(crate) struct Recorder {
    client: Client,
    reporter: Reporter,
    /// By the digest of all that an Event states.
    series: Mutex<HashMap<[u8; 32], Series>>,
}

/// A stored Event.
#[derive(Clone)]
struct Series {
    name: String,
    count: i32,
    last: Instant,
}

impl Recorder {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, reporter: MANAGER.into(), series: Mutex::default() }
    }

    /// Creates an Event, or counts it if it repeats a recent one about the same object.
    pub(crate) async fn publish(&self, event: &Event, about: &ObjectReference) -> kube::Result<()> {
        let now = Timestamp::now();
        let new = self.stored(event, about, now);
        // The resource version changes with each status.
        let object = (&about.kind, &about.namespace, &about.name, &about.uid);
        let identity = json!([object, new.type_, new.action, new.reason, new.note]);
        let key: [u8; 32] = Sha256::digest(identity.to_string()).into();
        let namespace = about.namespace.as_deref().unwrap_or("default");
        let api: Api<StoredEvent> = Api::namespaced(self.client.clone(), namespace);

        let known = self.series.lock().get(&key).cloned();
        if let Some(known) = known.filter(|known| known.last.elapsed() < SERIES_PAUSE_MAX) {
            let count = known.count.saturating_add(1);
            let patch = json!({"series": {"count": count, "lastObservedTime": MicroTime(now)}});
            match api.patch(&known.name, &merging(), &Patch::Merge(&patch)).await {
                Ok(_) => {
                    self.keep(key, known.name, count);
                    return Ok(());
                }
                // It has expired, or was deleted.
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) => return Err(error),
            }
        }
        api.create(&posting(), &new).await?;
        self.keep(key, new.metadata.name.unwrap_or_default(), 1);
        Ok(())
    }

    fn stored(&self, event: &Event, about: &ObjectReference, now: Timestamp) -> StoredEvent {
        let Reporter { controller, instance } = &self.reporter;
        let object = about.name.as_ref().unwrap_or(controller);
        let note = event.note.as_deref();
        let kind = match event.type_ {
            EventType::Normal => "Normal",
            EventType::Warning => "Warning",
        };
        StoredEvent {
            metadata: ObjectMeta {
                name: Some(format!("{object}.{:x}", now.as_nanosecond())),
                namespace: about.namespace.clone(),
                ..ObjectMeta::default()
            },
            type_: Some(kind.to_owned()),
            action: Some(event.action.clone()),
            reason: Some(event.reason.clone()),
            note: note.map(|note| note[..note.floor_char_boundary(NOTE_BYTES_MAX)].to_owned()),
            regarding: Some(about.clone()),
            related: event.secondary.clone(),
            event_time: Some(MicroTime(now)),
            reporting_controller: Some(controller.clone()),
            reporting_instance: Some(instance.as_ref().unwrap_or(controller).clone()),
            ..StoredEvent::default()
        }
    }

    fn keep(&self, key: [u8; 32], name: String, count: i32) {
        let mut all = self.series.lock();
        all.insert(key, Series { name, count, last: Instant::now() });
        if all.len() > SERIES_MAX
            && let Some((&oldest, _)) = all.iter().min_by_key(|(_, series)| series.last)
        {
            all.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Requests, api_server, context};

    async fn publish(recorder: &Recorder, uid: &str, note: &str) {
        let event = Event {
            type_: EventType::Normal,
            reason: "Restart".to_owned(),
            note: Some(note.to_owned()),
            action: "Begin".to_owned(),
            secondary: None,
        };
        let about = json!({"name": "a", "namespace": "n", "uid": uid});
        let about = serde_json::from_value(about).expect("a reference");
        recorder.publish(&event, &about).await.expect("the Event is stored");
    }

    /// The note of each new Event, and the count of each repetition.
    fn written(requests: &Requests) -> Vec<String> {
        let bodies = requests.take().into_iter().map(|request| request.body);
        let texts = bodies.map(|body| match body["note"].as_str() {
            Some(note) => note.to_owned(),
            None => body["series"]["count"].to_string(),
        });
        texts.collect()
    }

    #[tokio::test]
    async fn only_the_same_text_about_the_same_object_is_a_repetition() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        for note in ["a-2", "a-1", "a-2", "a-0", "a-2", "a-1"] {
            publish(&context.recorder, "first", note).await;
        }
        publish(&context.recorder, "second", "a-2").await;
        assert_eq!(written(&requests), ["a-2", "a-1", "2", "a-0", "3", "2", "a-2"]);
    }

    #[tokio::test]
    async fn an_event_that_has_expired_is_created_again_and_a_long_note_is_cut() {
        let (client, requests) = api_server(|request| {
            (request.method == http::Method::PATCH)
                .then(|| json!({"kind": "Status", "status": "Failure", "code": 404}))
        });
        let recorder = Recorder::new(client);
        for _ in 0..2 {
            publish(&recorder, "first", &"€".repeat(400)).await;
        }
        let cut = "€".repeat(333);
        assert_eq!(written(&requests), [cut.as_str(), "2", cut.as_str()]);
    }

    #[tokio::test]
    async fn the_number_of_series_is_limited() {
        let recorder = Recorder::new(api_server(|_| None).0);
        for number in 0..SERIES_MAX + 10 {
            recorder.keep(Sha256::digest(number.to_be_bytes()).into(), String::new(), 1);
        }
        assert_eq!(recorder.series.lock().len(), SERIES_MAX);
    }
}
